# Shows a cluster that somebody else has made, as its administrator's kubeconfig does on a control-plane node. Changes nothing.
set -eu
export KUBECONFIG=/etc/kubernetes/admin.conf
[ -s $KUBECONFIG ] || { echo "there is no $KUBECONFIG: name a control-plane node that kubeadm has made" >&2; exit 1; }
# Its own API server: the endpoint may lead to one whose certificate has ended, or to none.
flag() { sed -n "s/^ *- --$1=//p" /etc/kubernetes/manifests/kube-apiserver.yaml 2>/dev/null || true; }
own=$(flag advertise-address) port=$(flag secure-port)
kubectl() { command kubectl ${own:+--server "https://$own:${port:-6443}"} ${unchecked:-} "$@"; }
has_ended() { [ "$(openssl x509 -noout -checkend 0 2>/dev/null)" = 'Certificate will expire' ]; }
# After a year all of kubeadm's certificates have ended, and an API server that runs goes on all the same. What is said to it does not leave this machine.
if [ -n "$own" ] && [ -n "$(ip -o address show to "$own")" ] && has_ended <"$(flag tls-cert-file)"; then
	unchecked=--insecure-skip-tls-verify
fi
if sed -n 's/^ *client-certificate-data: //p' $KUBECONFIG | base64 --decode | has_ended; then
	# A file without a name.
	file=$(mktemp --tmpdir=/run)
	exec 3>"$file"
	rm "$file"
	KUBECONFIG=/dev/fd/3
	kubeadm kubeconfig user --client-name regent --org system:masters --validity-period 10m --config /dev/stdin >&3 <<-end
		apiVersion: kubeadm.k8s.io/v1beta4
		kind: InitConfiguration
		localAPIEndpoint: {advertiseAddress: "$own"}
		---
		apiVersion: kubeadm.k8s.io/v1beta4
		kind: ClusterConfiguration
		kubernetesVersion: $(kubeadm version --output short)
	end
fi
echo '--- nodes'
kubectl get nodes --output json
echo '--- certificate'
sed -n '/BEGIN CERTIFICATE/,/END CERTIFICATE/p' "$(flag tls-cert-file)" 2>/dev/null || true
echo
configuration=$(kubectl --namespace kube-system get configmap kubeadm-config --output 'jsonpath={.data.ClusterConfiguration}')
echo '--- configuration'
printf '%s\n' "$configuration"
echo '--- daemons'
kubectl get daemonsets --all-namespaces --output json
echo '--- pods'
kubectl --namespace kube-system get pods --selector tier=control-plane --output json
echo '--- files'
for file in etcd kube-apiserver kube-controller-manager kube-scheduler; do
	printf '%s\n---\n' "$(cat /etc/kubernetes/manifests/$file.yaml 2>/dev/null)"
done
proxy=$(kubectl --namespace kube-system get configmap kube-proxy --ignore-not-found --output 'jsonpath={.data.config\.conf}')
echo '--- proxy'
printf '%s\n' "$proxy"
kubelet=$(kubectl --namespace kube-system get configmap kubelet-config --ignore-not-found --output 'jsonpath={.data.kubelet}')
echo '--- kubelet'
printf '%s\n' "$kubelet"
echo '--- addresses'
ip -o -4 address show scope global
echo '--- endpoint'
host=$(printf '%s\n' "$configuration" | sed -n 's/^controlPlaneEndpoint: *"\{0,1\}\([^":]*\).*/\1/p')
[ -z "$host" ] || getent ahostsv4 "$host" | sed -n '1s/ .*//p'
echo '--- key'
# Of the keys for Secrets nothing is shown but where they are, and whether a plugin has them.
key=$(flag encryption-provider-config)
if [ -f "$key" ]; then
	realpath --no-symlinks "$key"
	! grep -Eq '^[^#]*\bkms"?:' "$key" || echo kms
fi
