#!/bin/sh
# Prints the node's latest edits of the last day, as lines of `SECONDS-AGO PATH`. Changes nothing. Takes no arguments.
find /etc /opt/cni /usr/local/bin /usr/local/sbin /run/systemd/system.control /run/systemd/system/*.d /var/lib/kubelet/*.* -xdev ! -type d -cmin -1440 -printf '%C@ %p\n' 2>/dev/null |
	sort -n | tail -n 10 | awk -v now="$(date +%s)" '{ $1 = now - int($1); print }'
