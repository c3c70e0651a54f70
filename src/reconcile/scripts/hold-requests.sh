#!/bin/sh
# Pauses haproxy for a moment, if this node holds the endpoint's address. The clients' requests wait in the kernel.
# Usage: hold-requests.sh HAPROXY-UNIT ENDPOINT-ADDRESS SECONDS
#
# Returns once haproxy stands still. systemd lets it go on, whatever happens to this script or to regent.
set -eu
[ -n "$(ip -o -4 address show to "$2/32")" ] || exit 0
systemd-run --quiet --collect --unit=regent-hold \
	-p "ExecStartPre=/bin/systemctl kill --signal=STOP $1" \
	-p "ExecStopPost=/bin/systemctl kill --signal=CONT $1" \
	sleep "$3"
