#!/bin/sh
# Starts a new kubelet with the flags and environment of kubelet.service, but with a kubeconfig that cannot exist.
# Usage: try-new-kubelet.sh KUBELET MISSING-KUBECONFIG KUBEADM-FLAGS-FILE [FLAG...]
#
# kubelet reads its kubeconfig after it has validated its flags, its configuration and the host's cgroups, and before it
# changes anything ("run" in cmd/kubelet/app/server.go).
set -eu
kubelet=$1 kubeconfig=$2 flags=$3
shift 3

# kubelet 1.35 does not know this flag of older kubeadms, and the upgrade removes it. The copy stays in the original's
# directory, where SELinux lets systemd read it.
copy=$flags
if grep -qs -e --pod-infra-container-image= "$flags"; then
	copy=$flags.regent-trial
	trap 'rm -f "$copy"' EXIT
	sed 's/ *--pod-infra-container-image=[^ "]*//' "$flags" >"$copy"
fi

show() { systemctl show --property "$1" --value kubelet; }

set -f
words=$(show ExecStart | sed -n 's/.* argv\[\]=[^ ]*\(.*\) ; ignore_errors=.*/\1/p')
# shellcheck disable=SC2086 # The unit's arguments, one per word.
set -- "$kubelet" $words "$@" --bootstrap-kubeconfig= --kubeconfig="$kubeconfig"
# A later file overrides an earlier one, so each goes in front of those that follow it.
for file in $(show EnvironmentFiles | cut -d ' ' -f 1 | tac); do
	[ "$file" != "$flags" ] || file=$copy
	set -- "--property=EnvironmentFile=-$file" "$@"
done
systemd-run --quiet --wait --pipe --collect --property=RuntimeMaxSec=30 "--property=Environment=$(show Environment)" "$@"
