#!/bin/sh
# Prints the ID and the UDP port of Flannel's VXLAN device, and how many frames it has dropped. Prints nothing without one.
set -eu
for path in /sys/class/net/flannel.[0-9]*; do
	[ -e "$path" ] || continue
	device=${path##*/}
	# A frame that a packet sniffer takes does not count as dropped.
	! grep -Eq "^ALL +($device +)?[a-z_]+(\+.*)?\$" /proc/net/ptype || continue
	echo "$(ip -details link show "$device" | sed -n 's/.* vxlan id \([0-9]*\) .* dstport \([0-9]*\).*/\1 \2/p') $(cat "$path/statistics/rx_dropped")"
done
