#!/bin/sh
# Prints the files that define one of kubeadm's static pods a second time. No arguments.
# kubelet reads every file in the directory whose name does not start with a dot.
for pod in etcd kube-apiserver kube-controller-manager kube-scheduler; do
	grep -lsx "  name: $pod" /etc/kubernetes/manifests/* | grep -v "/$pod\.yaml$" || true
done
