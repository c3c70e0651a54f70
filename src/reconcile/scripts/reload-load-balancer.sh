#!/bin/sh
# Starts or reloads haproxy and keepalived if their files have changed, and waits until the endpoint accepts connections.
# A reload keeps existing connections.
# Usage: reload-load-balancer.sh OWN-ADDRESS ENDPOINT-ADDRESS CA-FILE INTERFACE-FILE HAPROXY-UNIT HAPROXY-CONFIG
#   KEEPALIVED-UNIT KEEPALIVED-CONFIG
# Needs services-are-current.sh.
set -eu
own=$1 endpoint=$2 ca_file=$3 interface_file=$4 haproxy=$5 haproxy_config=$6 keepalived=$7 keepalived_config=$8

# A host node's server may have another haproxy.
PATH=/opt/regent/bin:$PATH haproxy -c -q -f "$haproxy_config"
# A killed "regent up" may have left test listeners on the port.
systemctl stop 'regent-listen-*.service' 2>/dev/null || true
# shellcheck disable=SC2046 # The second word is the interface.
set -- $(ip -o -4 address show to "$own")
echo "interface ${2-}" >"$interface_file"
ensure "$haproxy" "$haproxy_config" "$ca_file"
ensure "$keepalived" "$keepalived_config" "$interface_file"
# Otherwise systemctl would warn the administrator of a host node that every unit has changed.
[ "$haproxy" = haproxy ] || systemctl daemon-reload
tries=0
until socat -u OPEN:/dev/null "TCP:$endpoint:$REGENT_API_PORT,connect-timeout=1,lowport" 2>/dev/null; do
	tries=$((tries + 1))
	[ $tries -lt 30 ] || { echo "no load balancer has taken the address $endpoint" >&2; exit 1; }
	sleep 0.1
done
