#!/bin/sh
# Stops the API server and other control-plane processes, so that kubelet restarts them and they read their new keys.
# Arguments: a pkill pattern for the other processes.
#
# The API server is killed, because a graceful shutdown keeps its port for up to a minute. The others get SIGTERM, so
# that they release their leases. Only this network namespace is searched: containers on the same server may run
# processes with the same names.
pkill -KILL -x --ns $$ --nslist net kube-apiserver || true
pkill -TERM -x --ns $$ --nslist net "$1" || true
