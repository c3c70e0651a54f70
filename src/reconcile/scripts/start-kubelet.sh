#!/bin/sh
# Enables containerd and kubelet, and restarts kubelet. Takes no arguments.
set -eu
# A kubelet.conf that kubeadm has recreated embeds a certificate that expires after a year and is never renewed. Point it
# at the certificate that kubelet rotates itself, as kubeadm's phase kubelet-finalize does.
pem=/var/lib/kubelet/pki/kubelet-client-current.pem
if openssl x509 -noout -checkend 0 -in $pem >/dev/null 2>&1 && [ -s /etc/kubernetes/kubelet.conf ]; then
	sed -i "s|^\( *client-\)certificate-data: .*|\1certificate: $pem|; s|^\( *client-\)key-data: .*|\1key: $pem|" /etc/kubernetes/kubelet.conf
fi
systemctl enable --quiet containerd kubelet
systemctl start containerd
# An API server whose only etcd member is down answers nothing, and kubelet would wait minutes for it before it started that member.
if grep -Eqs -e '--etcd-servers=https://127\.0\.0\.1:[0-9]+$' /etc/kubernetes/manifests/kube-apiserver.yaml &&
	[ -e /etc/kubernetes/manifests/etcd.yaml ] && ! pgrep -x --ns $$ --nslist net etcd >/dev/null; then
	pkill -KILL -x --ns $$ --nslist net kube-apiserver || true
fi
systemctl restart kubelet
