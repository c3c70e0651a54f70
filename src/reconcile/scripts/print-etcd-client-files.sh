#!/bin/sh
# Prints the cluster's CA certificate, and the files with which the API server connects to etcd, each after `==> NAME <==`.
# Usage: print-etcd-client-files.sh CA-PATH ETCD-CA-NAME CERTIFICATE-NAME KEY-NAME
# The names are also the paths to read if the API server's static pod is missing. Needs api-server-flags.sh.
set +e
tail --verbose --lines=+1 "$1"
for flag in etcd-cafile etcd-certfile etcd-keyfile; do
	shift
	path=$(api_flag $flag)
	printf '\n==> %s <==\n' "$1"
	cat "${path:-$1}"
done
exit 0
