#!/bin/sh
# Fragment: prints "closed" unless $place, written as address/port, accepts a connection within ten tries.
# The first command fails on a node that lacks timeout or bash.
# shellcheck disable=SC2154 # The caller sets $place.
{
	timeout 10 bash -c :
	connect=": </dev/tcp/$place"
	# The node's API proxy would accept any connection that does not come from a privileged port.
	[ ! -d /run/regent-api-redirect ] || connect="socat -u OPEN:/dev/null TCP:${place%/*}:${place#*/},lowport"
	turns=10
	until timeout 1 bash -c "$connect" 2>/dev/null; do
		turns=$((turns - 1))
		if [ $turns -eq 0 ]; then echo closed; break; fi
		sleep 1
	done
}
