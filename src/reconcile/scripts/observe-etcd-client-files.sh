#!/bin/sh
# Reports the API server's files for an external etcd under kubeadm's names, wherever its flags put them. Changes nothing.
# Arguments: kubeadm's names of the CA certificate, the client certificate and its key. Needs api-server-flags.sh.

for flag in etcd-cafile etcd-certfile etcd-keyfile; do
	[ -s "$(api_flag $flag)" ] && echo "file=$1"
	shift
done
