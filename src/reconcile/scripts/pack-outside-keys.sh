#!/bin/sh
# Prints a tar file of the API server's etcd credentials and encryption configuration, as far as they are outside
# /etc/kubernetes and the certificate directory. Prints nothing if there are none. Needs api-server-flags.sh.
set -eu
for flag in etcd-cafile etcd-certfile etcd-keyfile encryption-provider-config; do
	path=$(api_flag $flag)
	case $path in
	/etc/kubernetes/* | "$REGENT_PKI"/*) ;;
	/*) [ ! -f "$path" ] || set -- "$@" "${path#/}" ;;
	esac
done
[ $# = 0 ] || tar -C / -cf - --dereference --hard-dereference -- "$@"
