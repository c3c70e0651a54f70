#!/bin/sh
# If the node runs CRI-O or cri-dockerd, says so and prints the running containers as key=value lines. Changes nothing.
# No arguments. Runs without `set -e`.

if [ -S /run/crio/crio.sock ] || [ -S /run/cri-dockerd.sock ]; then
	if systemctl is-active --quiet crio cri-docker; then
		echo runtime=other
		# A container's cgroup is named after its ID.
		grep -ohsE '[0-9a-f]{64}' /proc/[0-9]*/cgroup | sort -u | sed 's/^/task=/'
	fi
fi
