#!/bin/sh
# Runs a container in a network namespace of its own, for at most a minute, and removes it.
# Usage: run-isolated-container.sh CONTAINER-ID ARGUMENT-OF-CTR-RUN...
set -eu
id=$1
shift
status=0
timeout --signal KILL 60 ctr --namespace k8s.io run --rm "$@" </dev/null >/dev/null || status=$?
if [ $status = 137 ]; then
	ctr --namespace k8s.io tasks delete --force "$id" >/dev/null 2>&1 || true
	ctr --namespace k8s.io containers delete "$id" >/dev/null 2>&1 || true
fi
exit $status
