#!/bin/sh
# Replaces the kubelet's configuration and restarts it, unless the disk is so full that the kubelet would then evict
# every pod. In that case it prints the full directory and changes nothing.
# Usage: protect-disk.sh CONFIGURATION-TEXT
set -eu
for directory in /var/lib/kubelet /var/lib/containerd; do
	# The default thresholds are 15 % of the blocks and 5 % of the inodes. This leaves a margin.
	if stat --file-system --format='%a %b %d %c' $directory | awk '{ exit !($1 < $2 * 0.17 || $3 < $4 * 0.06) }'; then
		echo $directory
		exit 0
	fi
done
file=/var/lib/kubelet/config.yaml
printf %s "$1" >$file.new
# Both steps happen even if the connection is lost between them.
systemd-run --quiet --wait --collect sh -c "mv $file.new $file && systemctl restart kubelet"
