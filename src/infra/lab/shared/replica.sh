#!/bin/sh
# Keeps a server's copy of the cluster's record, and its part of the cluster's lock.
# Usage: replica.sh RECORD-FILE LOCK-FILE ADMIN-KUBECONFIG FUNCTION ARGUMENT...
#
# The record has three lines: its revision, a description in JSON, and the lab's record.
# The lock has one: its holder's token, the PID of that holder's shell here, the uptime at its last renewal, and its name.
set -eu
umask 077
record=$1 lock=$2 kubeconfig=$3
shift 3

# Everything here is short, so one process at a time is enough.
exec 9<"${lock%/*}"
flock --wait 10 9

read -r uptime _ </proc/uptime
uptime=${uptime%.*}

revision=0
[ ! -s "$record" ] || read -r revision <"$record"
case $revision in '' | *[!0-9]*) revision=0 ;; esac

# A holder that was killed has no shell any more. One whose machine is gone stops renewing the lock.
token='' holder=''
if [ -s "$lock" ] && read -r its_token shell renewed its_name <"$lock" && [ -d "/proc/$shell" ] && [ $((uptime - renewed)) -lt 60 ]; then
	token=$its_token holder=$its_name
fi

# Prints a line each: the revision, the lock's holder, the kubeconfig, the description, and the lab's record if it is
# newer than KNOWN-REVISION. Usage: print KNOWN-REVISION
print() {
	printf '%s\n' "$revision" "$holder" "$(base64 -w 0 "$kubeconfig" 2>/dev/null)"
	[ "$revision" = 0 ] || sed -n 2p "$record"
	[ "$revision" -le "$1" ] || sed -n 3p "$record" | gzip -1 | base64 -w 0
}

# Takes or renews the lock. Prints the revision, and the holder if that is somebody else. Usage: take TOKEN NAME
take() {
	echo "$revision"
	if [ "${token:-$1}" = "$1" ]; then printf '%s\n' "$1 $$ $uptime $2" >"$lock"; else printf '%s\n' "$holder"; fi
}

# Usage: release TOKEN
release() { [ "${token:-$1}" != "$1" ] || rm -f "$lock"; }

# Replaces the record with the compressed one, or removes it without one. Usage: write TOKEN [BASE64]
write() {
	[ "$token" = "$1" ] || { echo "this process does not hold the cluster's lock" && exit 1; }
	if [ $# = 1 ]; then
		rm -f "$record" "$record.new"
		rmdir "${record%/*}" 2>/dev/null || true
		return
	fi
	(umask 022 && mkdir -p "${record%/*}")
	printf %s "$2" | base64 -d | gzip -d >"$record.new"
	sync "$record.new"
	mv "$record.new" "$record"
	sync "${record%/*}"
}

"$@"
