#!/bin/sh
# Prints the hash of the API server's client certificate for etcd. Changes nothing.
# No arguments. Runs without `set -e`.

client=$REGENT_PKI/apiserver-etcd-client.crt
[ -s "$client" ] && echo "client=$(sha256sum "$client")"
