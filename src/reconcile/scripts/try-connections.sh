#!/bin/sh
# Opens TCP connections 64 at a time, and prints "NODE PORT" for each one that fails.
# Usage: try-connections.sh TIMEOUT-SECONDS [NODE ADDRESS PORT]...
set -eu
seconds=$1
shift
started=0
while [ $# -gt 0 ]; do
	(socat -u OPEN:/dev/null "TCP:$2:$3,connect-timeout=$seconds" 2>/dev/null || echo "$1 $3") &
	shift 3
	started=$((started + 1))
	[ $((started % 64)) -ne 0 ] || wait
done
wait
