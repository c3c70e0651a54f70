#!/bin/sh
# Replaces files and restarts kubelet and some static pods. Puts the old files back unless the change is confirmed in time.
# Usage: apply-settings.sh STAGING-DIRECTORY DIRECTORY-FOR-OLD-FILES SECONDS PATH...
# Needs the function `stop_components`.
#
# The new files are below STAGING-DIRECTORY/new. This script creates "restarted" there, and then waits for "confirmed" or
# "rejected". kubelet is stopped for the exchange: left running, it can take a minute to replace a pod.
set -eu
staging=$1 saved=$2 turns=$(($3 * 2))
shift 3

# Atomically replaces each path by its version below the directory $1, or removes it if there is none.
put() {
	from=$1
	shift
	for path; do
		target=$(readlink -m "$path")
		if [ -e "$from$path" ]; then
			# kubelet ignores names that start with a dot.
			new=${target%/*}/.${target##*/}.new
			mkdir -p "${target%/*}/"
			cp -p "$from$path" "$new"
			sync "$new"
			mv -f "$new" "$target"
		else
			rm -f "$target"
		fi
	done
}

restart_with() {
	systemctl stop kubelet
	put "$@"
	stop_components
	systemctl start kubelet
}

rm -rf "$saved"
(umask 077 && mkdir -p "$saved")
for path; do
	[ ! -e "$path" ] || cp -pL --parents "$path" "$saved"
done
sync -f "$saved"

trap 'set +e; restart_with "$saved" "$@"' EXIT
restart_with "$staging/new" "$@"
: >"$staging/restarted"
until [ -e "$staging/confirmed" ]; do
	[ ! -e "$staging/rejected" ] || exit 0
	[ $turns -gt 0 ] || { echo "the new settings were not confirmed in time, so the old files are restored"; exit 1; }
	turns=$((turns - 1))
	sleep 0.5
done
trap - EXIT
