#!/bin/sh
# Stops the processes of static pods. If kubelet runs, it starts them again.
# Usage: stop-components.sh COMPONENT...
set -eu
components=$*

# Usage: signal SIGNAL COMPONENT
# Only the node's own network namespace is searched, because containers on the same server may run processes with the same
# names. The kernel keeps 15 characters of a process's name.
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
# etcd to finish its requests and to leave the kubernetes Service. Watches would then keep it running, and its port taken,
# for a minute. etcd hands over its leadership.
stop kube-scheduler 2
stop kube-controller-manager 2
stop kube-apiserver 3
stop etcd 10
