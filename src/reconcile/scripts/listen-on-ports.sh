#!/bin/sh
# Starts a temporary listener on each port that nothing serves yet, and waits until every port accepts connections.
# Usage: listen-on-ports.sh UNIT-PREFIX ADDRESS SECONDS PORT...
#
# Each listener is a transient unit that stops after SECONDS. It binds only the node's own ADDRESS, because haproxy may
# hold the same port on the endpoint's address. A listener has nothing to save, so it is killed outright.
set -eu
prefix=$1 address=$2 seconds=$3
shift 3

accepts() { socat -u OPEN:/dev/null "TCP:$address:$1" 2>/dev/null; }

# Listeners that a killed run has left could stop at any moment.
systemctl stop 'regent-listen-*.service' 2>/dev/null || true
for port; do
	accepts "$port" || systemd-run --quiet --collect --unit="$prefix-$port" -p "RuntimeMaxSec=$seconds" -p KillSignal=SIGKILL \
		socat -u "TCP-LISTEN:$port,bind=$address,fork,reuseaddr" OPEN:/dev/null
	tries=0
	until accepts "$port"; do
		tries=$((tries + 1))
		[ $tries -lt 100 ]
		sleep 0.05
	done
done
