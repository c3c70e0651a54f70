#!/bin/sh
# Gracefully stops kubelet, the scheduler, the controller manager and the API server of a drained node. etcd keeps
# running, because it is still a member. Prints "ended" if the scheduler and the controller manager have exited.
# Takes no arguments.
#
# On SIGTERM the API server leaves the kubernetes Service and the scheduler releases its lease, both within a second.
# After SIGKILL, the cluster would wait 15 s for the leases to expire. The controller manager keeps its lease, so regent
# releases it afterwards. The API server waits up to a minute for its watches to close; this script does not wait.
#
# The API server stops last, because the scheduler needs it to release the lease. It also closes keep-alive connections
# whose request it has not read yet, and loses fewer of these requests when nothing else is busy.
#
# Only the node's own network namespace is signalled: a server may run containers with processes of the same names.
set -eu
systemctl stop kubelet
pkill -TERM -x --ns $$ --nslist net "kube-(controller|scheduler)" || true
turns=10
while [ $turns -gt 0 ] && pgrep -x --ns $$ --nslist net "kube-(controller|scheduler)" >/dev/null; do
	turns=$((turns - 1))
	sleep 0.1
done
pkill -TERM -x --ns $$ --nslist net kube-apiserver || true
[ $turns -eq 0 ] || echo ended
