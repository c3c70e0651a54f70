#!/bin/sh
# Prints what the etcd member on this node serves without authentication. The exit status is that of curl.
# Arguments: the path, such as /metrics or /readyz.
#
# The URL comes from the static pod, because users change it for Prometheus. HTTP is preferred to HTTPS.
# --disable ignores a proxy in /root/.curlrc.
curl --disable -sSf --max-time 3 "$(
	sed -n 's/^[^#]*--listen-metrics-urls=//p' /etc/kubernetes/manifests/etcd.yaml 2>/dev/null |
		grep -oE 'https?://[^, ]*[0-9]' | sort | grep -m 1 . || echo http://127.0.0.1:2381
)$1"
