#!/bin/sh
# Makes a node's generated files take effect. Each step does nothing if its files are unchanged.
# Usage: apply-node-files.sh networkd|pod-routes reload|no-reload
# A lab node's network belongs to systemd-networkd. On a server, regent only adds the routes to other nodes' pods.
set -eu
[ "$2" = no-reload ] || systemctl daemon-reload
sysctl --quiet --system >/dev/null 2>&1 || true
if [ "$1" = networkd ]; then
	networkctl reload
else
	systemctl enable --quiet --no-reload pod-routes
	systemctl restart pod-routes
fi
