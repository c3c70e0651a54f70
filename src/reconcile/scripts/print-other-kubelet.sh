#!/bin/sh
# Prints the binary that kubelet.service starts, unless it is the kubelet in the PATH. Takes no arguments.
set -eu
started=$(systemctl show --property ExecStart --value kubelet | sed -n 's/^{ path=\([^ ]*\) .*/\1/p')
# shellcheck disable=SC3013 # dash and bash both have -ef.
[ "$started" -ef "$(command -v kubelet)" ] || echo "${started:-no binary}"
