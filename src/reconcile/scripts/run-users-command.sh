#!/bin/sh
# Runs a user's command as the transient unit regent-command, and prints its last lines if it fails. A package upgrade
# must go on even if it restarts the SSH server, or regent dies; the next run waits for it.
# Usage: run-users-command.sh COMMAND SECONDS
#
# The command goes through a file, because systemd would expand its dollar signs and log it.
set -eu
while systemctl is-active --quiet regent-command; do sleep 1; done
[ -d /run/regent ] || mkdir -m 700 /run/regent
file=$(mktemp /run/regent/unit.XXXXXX)
trap 'rm -f "$file" "$file.log"' EXIT
printf '%s\n' "$1" >"$file"
(umask 077 && : >"$file.log")
systemd-run --quiet --wait --collect --unit=regent-command --setenv=HOME=/root --setenv=DEBIAN_FRONTEND=noninteractive \
	-p "RuntimeMaxSec=$2" -p "StandardOutput=append:$file.log" sh "$file" || {
	status=$?
	tail -n 20 "$file.log" >&2
	exit $status
}
