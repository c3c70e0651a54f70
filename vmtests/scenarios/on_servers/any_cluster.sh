# shellcheck shell=sh
# Changes that owners make to a cluster. Each function gets the node's address and an image with a shell.
export KUBECONFIG=/etc/kubernetes/admin.conf
system() { kubectl --namespace kube-system "$@"; }

# Edits kubeadm's stored configuration with these arguments of sed.
configure() {
	system get configmap kubeadm-config --output 'jsonpath={.data.ClusterConfiguration}' | sed "$@" >/root/edited.yaml
	system create configmap kubeadm-config --from-file ClusterConfiguration=/root/edited.yaml --dry-run=client --output yaml |
		system replace --filename -
}

restate_flags() {
	configure -e '0,/^  extraArgs:/s//&\n  - {name: secure-port, value: "6443"}\n  - {name: authorization-mode, value: "Node,RBAC"}/' \
		-e 's/^controllerManager: {}/controllerManager: {extraArgs: [{name: allocate-node-cidrs, value: "true"}]}/'
	grep -q secure-port /root/edited.yaml && grep -q allocate-node-cidrs /root/edited.yaml
}

delete_kube_proxy() { system delete daemonset/kube-proxy configmap/kube-proxy; }

# As Cilium's chart does with `k8sServiceHost`.
pin_a_daemon_set() {
	system create --filename - <<-end
		apiVersion: apps/v1
		kind: DaemonSet
		metadata: {name: cilium}
		spec:
		  selector: {matchLabels: {k8s-app: cilium}}
		  template:
		    metadata: {labels: {k8s-app: cilium}}
		    spec:
		      hostNetwork: true
		      terminationGracePeriodSeconds: 0
		      containers:
		      - name: cilium-agent
		        image: $2
		        command: [sh, -c, "sleep 3600"]
		        env: [{name: KUBERNETES_SERVICE_HOST, value: "$1"}, {name: KUBERNETES_SERVICE_PORT, value: "6443"}]
	end
}

note_a_newer_patch() { configure 's/^kubernetesVersion: .*/kubernetesVersion: v1.34.99/'; }

# As with Kubespray, kubeadm takes the node's etcd for an external one, whose client files are outside its directories.
keep_etcd_outside() {
	pki=/etc/kubernetes/pki own=/etc/ssl/certs/etcd
	mkdir $own
	cp $pki/etcd/ca.crt $own/ca.pem
	mv $pki/apiserver-etcd-client.crt $own/node.pem
	mv $pki/apiserver-etcd-client.key $own/node-key.pem
	files="caFile: $own/ca.pem, certFile: $own/node.pem, keyFile: $own/node-key.pem"
	configure -e '/^  local:/d' -e '/^    dataDir:/d' -e "s|^etcd:|etcd: {external: {endpoints: ['https://$1:2379'], $files}}|"
	sed -e "s|$pki/etcd/ca.crt|$own/ca.pem|" -e "s|$pki/apiserver-etcd-client.crt|$own/node.pem|" \
		-e "s|$pki/apiserver-etcd-client.key|$own/node-key.pem|" /etc/kubernetes/manifests/kube-apiserver.yaml >/root/edited.yaml
	mv /root/edited.yaml /etc/kubernetes/manifests/kube-apiserver.yaml
	# This spares the graceful shutdown.
	kill -KILL "$(pgrep -x kube-apiserver)"
	timeout 120 sh -c 'until kubectl --namespace kube-system get pod kube-apiserver-server1 --output yaml | grep -q node-key.pem; do sleep 1; done' 2>/dev/null
	system wait --for condition=Ready --timeout 60s pod --selector tier=control-plane
}

# Before 1.31, kubeadm stored v1beta3, whose flags are maps.
age_the_configuration() {
	configure -E -e 's/v1beta4/v1beta3/' -e 's/^kubernetesVersion: .*/kubernetesVersion: v1.28.15/' \
		-e 's/^controllerManager: .*/controllerManager: {}/' -e '/ValidityPeriod|^encryptionAlgorithm|^proxy/d' \
		-e '/^  extraArgs:/,/^  extraVolumes:/c\  extraArgs: {audit-policy-file: /etc/kubernetes/audit.yaml}\n  extraVolumes:'
}
