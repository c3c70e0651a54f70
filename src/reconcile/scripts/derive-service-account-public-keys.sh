#!/bin/sh
# Recreates a missing sa.pub from sa.key, which kubeadm does not do. Takes no arguments.
# During a rotation sa.key holds several keys, and the API server needs the public half of each to verify tokens.
set -eu
cd "$REGENT_PKI" 2>/dev/null || exit 0
if [ ! -s sa.pub ] && [ -s sa.key ]; then
	key=
	while read -r line || [ -n "$line" ]; do
		key="$key$line
"
		case $line in -----END*) printf %s "$key" | openssl pkey -pubout; key= ;; esac
	done <sa.key >sa.new
	mv -f sa.new sa.pub
fi
