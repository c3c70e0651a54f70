#!/bin/sh
# Prints the running kubelet's configuration file and the environment files of its unit, as key=value lines.
# Takes no arguments.
set -eu
systemctl show --property EnvironmentFiles --value kubelet | sed -n 's|^\(/[^ ]*\).*|environment=\1|p'
pid=$(systemctl show --property MainPID --value kubelet)
[ "${pid:-0}" = 0 ] || tr '\0' '\n' <"/proc/$pid/cmdline" | sed -n -e 's/^--config=/config=/p' -e '/^--config$/{n;s/^/config=/p;}'
