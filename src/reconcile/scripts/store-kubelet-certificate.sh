#!/bin/sh
# Moves the certificate in a new kubelet.conf to the file that kubelet rotates, before kubelet starts. kubeadm's phase
# kubelet-finalize gets there with a certificate request and a restart. Takes no arguments. Runs without "set -e".
conf=/etc/kubernetes/kubelet.conf pki=/var/lib/kubelet/pki
field() { sed -n "s/^ *client-$1-data: //p" $conf | base64 -d; }
pem=$pki/kubelet-client-current.pem first=$pki/kubelet-client-$(date +%F-%H-%M-%S).pem
mkdir -p $pki &&
	(umask 077 && { field certificate && field key; } >"$first") &&
	ln -sf "$first" $pem &&
	sed -i "s|^\( *client-\)certificate-data: .*|\1certificate: $pem|; s|^\( *client-\)key-data: .*|\1key: $pem|" $conf
