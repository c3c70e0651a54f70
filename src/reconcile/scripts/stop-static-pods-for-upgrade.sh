#!/bin/sh
# Stops etcd and the control plane while kubelet is stopped. Takes no arguments.
#
# etcd gets SIGTERM, so that it hands over leadership. The API server is killed: a graceful shutdown would hold its port
# for up to a minute. Only the node's own network namespace is signalled.
set -eu
pkill -TERM -x --ns $$ --nslist net etcd || true
pkill -KILL -x --ns $$ --nslist net "kube-(apiserver|controller|scheduler)" || true
turns=50
while pgrep -x --ns $$ --nslist net etcd && [ $turns -gt 0 ]; do
	turns=$((turns - 1))
	sleep 0.2
done
pkill -KILL -x --ns $$ --nslist net etcd || true
