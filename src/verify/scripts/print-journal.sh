#!/bin/sh
# Prints the last 5000 lines that Kubernetes' and regent's units have logged, and the names of all failed units.
# The rest of a server's journal belongs to its owner and is not collected. No arguments.
journalctl --no-pager --output=short-precise --lines=5000 \
    --unit=kubelet --unit=containerd --unit=crio --unit=haproxy --unit=keepalived \
    --unit='regent-*' --unit='pod-cgroups@*' --unit=pod-routes || true
echo '== failed units'
systemctl list-units --failed --plain --no-legend | cut -d ' ' -f 1
