#!/bin/sh
# Recreates a missing sa.pub from sa.key, which kubeadm does not do. Runs in /etc/kubernetes. Takes no arguments.
# During a rotation sa.key holds several keys, and the API server needs the public half of each to verify tokens.
set -eu
if [ ! -s pki/sa.pub ] && [ -s pki/sa.key ]; then
	key=
	while read -r line || [ -n "$line" ]; do
		key="$key$line
"
		case $line in -----END*) printf %s "$key" | openssl pkey -pubout; key= ;; esac
	done <pki/sa.key >pki/sa.new
	mv -f pki/sa.new pki/sa.pub
fi
