#!/bin/sh
# Atomically replaces static pod manifests, in the given order.
# Usage: install-static-pods.sh SOURCE-DIRECTORY FILE-NAME...
set -eu
directory=$1 manifests=/etc/kubernetes/manifests
shift
for name; do
	# kubelet ignores names that start with a dot.
	cp "$directory/$name" "$manifests/.$name"
	sync "$manifests/.$name"
	mv -f "$manifests/.$name" "$manifests/$name"
done
