#!/bin/sh
# Starts a new kubelet with the flags and environment of kubelet.service, but with a kubeconfig that cannot exist.
# Usage: try-new-kubelet.sh KUBELET MISSING-KUBECONFIG [FLAG...]
#
# kubelet reads its kubeconfig after it has validated its flags, its configuration and the host's cgroups, and before it
# changes anything ("run" in cmd/kubelet/app/server.go).
set -eu
kubelet=$1 kubeconfig=$2
shift 2

show() { systemctl show --property "$1" --value kubelet; }

set -f
words=$(show ExecStart | sed -n 's/.* argv\[\]=[^ ]*\(.*\) ; ignore_errors=.*/\1/p')
# shellcheck disable=SC2086 # The unit's arguments, one per word.
set -- "$kubelet" $words "$@" --bootstrap-kubeconfig= --kubeconfig="$kubeconfig"
# A later file overrides an earlier one, so each goes in front of those that follow it.
for file in $(show EnvironmentFiles | cut -d ' ' -f 1 | tac); do set -- "--property=EnvironmentFile=-$file" "$@"; done
systemd-run --quiet --wait --pipe --collect --property=RuntimeMaxSec=30 "--property=Environment=$(show Environment)" "$@"
