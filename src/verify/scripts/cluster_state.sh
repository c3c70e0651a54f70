#!/bin/sh
# Lists the Nodes, Pods and Leases, if the node has the admin kubeconfig. No arguments.
[ ! -f /etc/kubernetes/admin.conf ] ||
    kubectl --kubeconfig /etc/kubernetes/admin.conf --request-timeout=10s \
        get nodes,pods,leases --all-namespaces --output=wide || true
