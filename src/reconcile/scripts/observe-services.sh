#!/bin/sh
# Prints a key=value line for each of these units that does not run. Changes nothing. Runs without `set -e`.
# Usage: observe-services.sh UNIT...
#
# systemd removes a unit's directory when it stops, and testing that needs no process. The redirection stops with the proxy.
for unit; do
	[ -d "/run/$unit" ] || echo "stopped=$unit"
done
