#!/bin/sh
# Pulls an image with the node's registry settings. If that fails, the last line of the output says why.
# Usage: pull-cluster-image.sh SECONDS LENT-CRICTL IMAGE
set -eu
seconds=$1 lent=$2 image=$3 socket=unix:///run/containerd/containerd.sock
exec 2>&1
for crictl in crictl "$lent"; do
	if "$crictl" --runtime-endpoint $socket --timeout 10s version >/dev/null 2>&1; then
		exec timeout "$seconds" "$crictl" --runtime-endpoint $socket --image-endpoint $socket --timeout "${seconds}s" pull "$image"
	fi
done
# ctr follows the directory of registry settings, but not the mirrors and credentials in containerd's own file.
hosts=$(containerd config dump 2>/dev/null | sed -n "s|^ *config_path = .\\(/[^:\"']*\\).*|\\1|p" | head -n 1)
timeout "$seconds" ctr --namespace k8s.io images pull --hosts-dir "${hosts:-/etc/containerd/certs.d}" "$image" >/dev/null
