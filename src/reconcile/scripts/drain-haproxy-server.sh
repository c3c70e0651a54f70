#!/bin/sh
# Tells haproxy to send no new connections to one API server, and schedules the undo.
# Usage: drain-haproxy-server.sh NODE-NAME ADMIN-SOCKET SECONDS
#
# The backend "unchecked" is used while no server is up. With stock settings it does not exist, and haproxy says so.
set -eu
server=$1 socket=$2 seconds=$3

set_state() { echo "set server control-plane/$server state $1; set server unchecked/$server state $1"; }

systemd-run --quiet --collect --setenv=PATH="$PATH" --unit="regent-ready-$server" \
	sh -c "sleep $seconds; echo '$(set_state ready)' | socat -t5 - UNIX-CONNECT:$socket"
set_state drain | socat -t5 - "UNIX-CONNECT:$socket"
