#!/bin/sh
# Prints a kubeconfig with a new client certificate.
# Arguments: the user, the group, the certificate's lifetime in seconds.
#
# "kubeadm kubeconfig user" does not read the cluster's configuration by itself, so it is fetched first.
config=$(mktemp)
trap 'rm -f "$config"' EXIT
kubectl --kubeconfig=/etc/kubernetes/admin.conf --namespace=kube-system get configmap kubeadm-config \
	--output='jsonpath={.data.ClusterConfiguration}' >"$config"
kubeadm kubeconfig user --config="$config" --client-name="$1" --org="$2" --validity-period="$3s"
