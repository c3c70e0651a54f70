#!/bin/sh
# Undoes open-egress.sh. Runs in the lab's network namespace.
# Usage: close-egress.sh TAP BRIDGE
set -eu
iptables-restore --noflush <<RULES
*filter
:REGENT_EGRESS -
COMMIT
*nat
:REGENT_DNS -
:REGENT_NAT -
COMMIT
RULES
echo 0 >"/proc/sys/net/ipv4/conf/$2/forwarding"
ip route flush proto 98
ip link delete "$1"
