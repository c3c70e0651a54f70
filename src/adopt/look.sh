# Prints an existing cluster's configuration, as admin.conf shows it on a control-plane node. Changes nothing.
set -eu
export KUBECONFIG=/etc/kubernetes/admin.conf
# Kubespray and Flatcar keep the binaries here, and sudo's PATH may lack both.
PATH=$PATH:/usr/local/bin:/opt/bin
[ -s $KUBECONFIG ] || { echo "there is no $KUBECONFIG: name a control-plane node that kubeadm has made" >&2; exit 1; }
echo '--- authority'
sed -n 's/^ *certificate-authority-data: //p' $KUBECONFIG
# The node's own API server is asked: the endpoint may lead to one whose certificate has expired, or to none.
flag() { sed -En "s/^ *- [\"']?--$1=([^\"' ]*).*/\1/p" /etc/kubernetes/manifests/kube-apiserver.yaml 2>/dev/null | tail -n 1; }
own=$(flag advertise-address) port=$(flag secure-port)
case $own in *:*) server="[$own]" ;; *) server=$own ;; esac
kubectl() { command kubectl ${own:+--server "https://$server:${port:-6443}"} ${unchecked:-} "$@"; }
has_ended() { [ "$(openssl x509 -noout -checkend 0 2>/dev/null)" = 'Certificate will expire' ]; }
# After a year all of kubeadm's certificates have expired, but a running API server keeps working. These requests do not leave the node.
if [ -n "$own" ] && [ -n "$(ip -o address show to "$own")" ] && has_ended <"$(flag tls-cert-file)"; then
	unchecked=--insecure-skip-tls-verify
fi
if sed -n 's/^ *client-certificate-data: //p' $KUBECONFIG | base64 --decode | has_ended; then
	# A file without a name.
	file=$(mktemp --tmpdir=/run)
	exec 3>"$file"
	rm "$file"
	KUBECONFIG=/dev/fd/3
	version=$(kubeadm version --output short)
	case $version in v1.2?.* | v1.30.*) api=v1beta3 ;; *) api=v1beta4 ;; esac
	kubeadm kubeconfig user --client-name regent --org system:masters --validity-period 10m --config /dev/stdin >&3 <<-end
		apiVersion: kubeadm.k8s.io/$api
		kind: InitConfiguration
		localAPIEndpoint: {advertiseAddress: "$own"}
		---
		apiVersion: kubeadm.k8s.io/$api
		kind: ClusterConfiguration
		kubernetesVersion: $version
		certificatesDir: $(dirname "$(flag service-account-signing-key-file)")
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
echo '--- owners'
kubectl --namespace kube-system get pods --no-headers \
	--output 'custom-columns=OWNER:.metadata.ownerReferences[*].kind,NODE:.spec.nodeName,POD:.metadata.name'
echo '--- files'
for file in etcd kube-apiserver kube-controller-manager kube-scheduler; do
	printf '%s\n---\n' "$(cat /etc/kubernetes/manifests/$file.yaml 2>/dev/null)"
done
proxy=$(kubectl --namespace kube-system get configmap kube-proxy --ignore-not-found --output 'jsonpath={.data.kubeconfig\.conf}')
echo '--- proxy server'
printf '%s\n' "$proxy" | sed -n 's/^ *server: //p'
kubelet=$(kubectl --namespace kube-system get configmap kubelet-config --ignore-not-found --output 'jsonpath={.data.kubelet}')
echo '--- kubelet'
printf '%s\n' "$kubelet"
echo '--- addresses'
ip -o -4 address show scope global
resolve() { getent ahostsv4 "$1" | sed -n '1s/ .*//p'; }
echo '--- endpoint'
host=$(printf '%s\n' "$configuration" | sed -n 's/^controlPlaneEndpoint: *"\{0,1\}\([^":]*\).*/\1/p')
[ -z "$host" ] || resolve "$host"
echo '--- etcd hosts'
for url in $(flag etcd-servers | tr , ' '); do
	host=${url#*//}
	echo "${host%%[:/]*} $(resolve "${host%%[:/]*}")"
done
echo '--- key'
# Of the encryption configuration for Secrets, only the path is printed, and whether it names a KMS plugin.
key=$(flag encryption-provider-config)
if [ -f "$key" ]; then
	realpath --no-symlinks "$key"
	! grep -Eq '^[^#]*\bkms"?:' "$key" || echo kms
fi
