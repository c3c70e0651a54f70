#!/bin/sh
# Prints the PID that libvirt recorded for a domain, its /proc/PID/stat, and its arguments, one per line. Prints
# none of them if the process is gone. Arguments: DOMAIN.
pid=$(cat "/run/libvirt/qemu/$1.pid") && stat=$(cat "/proc/$pid/stat") || exit 0
echo "$pid"
echo "$stat"
tr '\0' '\n' <"/proc/$pid/cmdline"
