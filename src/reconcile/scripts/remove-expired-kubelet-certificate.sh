#!/bin/sh
# Removes an expired kubelet client certificate together with kubelet.conf. Takes no arguments.
# kubelet cannot rotate an expired certificate, and kubeadm recreates both only if the kubeconfig is missing.
set -eu
pem=/var/lib/kubelet/pki/kubelet-client-current.pem
openssl x509 -noout -checkend 0 -in $pem >/dev/null || rm -f /etc/kubernetes/kubelet.conf $pem
