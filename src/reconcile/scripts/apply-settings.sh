#!/bin/sh
# Replaces files and restarts kubelet and some static pods. Puts the old files back unless the change is confirmed in time.
# Usage: apply-settings.sh STAGING-DIRECTORY DIRECTORY-FOR-OLD-FILES SECONDS 'COMPONENT...' PATH...
#
# The new files are below STAGING-DIRECTORY/new. This script creates "restarted" there, and then waits for "confirmed" or
# "rejected". kubelet is stopped for the exchange: left running, it can take a minute to replace a pod.
set -eu
staging=$1 saved=$2 turns=$(($3 * 2)) components=$4
shift 4

# Usage: signal SIGNAL COMPONENT
# Only the node's own network namespace is searched. The kernel keeps 15 characters of a process's name.
signal() { pkill "-$1" -x --ns $$ --nslist net "$(printf %.15s "$2")"; }

# Usage: stop COMPONENT SECONDS
# Stops the component if it is one of those to restart, and kills it if it takes longer.
stop() {
	case " $components " in *" $1 "*) ;; *) return 0 ;; esac
	signal TERM "$1" || return 0
	left=$(($2 * 10))
	while [ $left -gt 0 ] && signal 0 "$1"; do
		left=$((left - 1))
		sleep 0.1
	done
	signal KILL "$1" || true
}

# Each stops before what it depends on. The scheduler needs the API server to release its lease, and the API server needs
# etcd to finish its requests and to leave the kubernetes Service. Watches would then keep it running for a minute. etcd
# hands over its leadership.
stop_components() {
	stop kube-scheduler 2
	stop kube-controller-manager 2
	stop kube-apiserver 3
	stop etcd 10
}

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
