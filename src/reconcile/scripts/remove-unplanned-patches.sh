#!/bin/sh
# Removes the patches that have left cluster.yaml. kubeadm would apply them again in an upgrade or a repair.
# Usage: remove-unplanned-patches.sh DIRECTORY PLANNED-PATH...
set -eu
directory=$1
shift
for patch in "$directory"/*; do
	for planned; do
		[ "$patch" != "$planned" ] || continue 2
	done
	[ ! -f "$patch" ] || rm -f "$patch"
done
