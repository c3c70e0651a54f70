#!/bin/sh
# Moves the binaries of stage-new-binaries.sh into place. Takes no arguments. Needs the function `os`.
# kubelet comes last, because its version tells regent that the node is upgraded.
set -eu
for program in kubeadm kubectl kubelet; do
	path=$(command -v $program) || continue
	mv -f "$path.new" "$path"
	os relabel "$path"
done
