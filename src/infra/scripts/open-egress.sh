#!/bin/sh
# Routes a lab's outside traffic to the tap device of its user-mode stack. Runs in the lab's network namespace.
# Usage: open-egress.sh TAP STACK-PREFIX BRIDGE GATEWAY POD-RANGE SERVICE-RANGE [POD-SUBNET NODE-ADDRESS]...
#
# In its /24, slirp4netns is the router at .2 and the DNS server at .3.
set -eu
tap=$1 stack=$2 bridge=$3 gateway=$4 pods=$5 services=$6
shift 6

# Traffic between nodes must not pass connection tracking here.
setting=/proc/sys/net/bridge/bridge-nf-call-iptables
[ ! -e "$setting" ] || echo 0 >"$setting"

# The tap device comes first: while it exists, regent knows that there is something to undo.
ip link show "$tap" >/dev/null 2>&1 || ip tuntap add "$tap" mode tap

# Rejected: the host's loopback under its other names, link-local addresses (the stack's own, and a cloud's metadata
# service), multicast, and cluster addresses that no node knows.
iptables-restore --noflush <<RULES
*filter
:REGENT_EGRESS -
-A REGENT_EGRESS -i $tap -m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT
-A REGENT_EGRESS ! -o $tap -j RETURN
-A REGENT_EGRESS -d $stack.3 -m conntrack --ctstate DNAT -j ACCEPT
-A REGENT_EGRESS -d 0.0.0.0/8,127.0.0.0/8,169.254.0.0/16,224.0.0.0/3,$pods,$services -j REJECT
-A REGENT_EGRESS -j ACCEPT
COMMIT
*nat
:REGENT_DNS -
:REGENT_NAT -
-A REGENT_DNS -d $gateway -p udp --dport 53 -j DNAT --to-destination $stack.3
-A REGENT_DNS -d $gateway -p tcp --dport 53 -j DNAT --to-destination $stack.3
-A REGENT_NAT -o $tap -j MASQUERADE
COMMIT
RULES

# First in its chain, before libvirt's rules for an isolated network.
jump() { iptables -t "$1" -C "$2" -j "$3" 2>/dev/null || iptables -t "$1" -I "$2" -j "$3"; }
jump filter FORWARD REGENT_EGRESS
jump nat PREROUTING REGENT_DNS
jump nat POSTROUTING REGENT_NAT

echo 1 >"/proc/sys/net/ipv4/conf/$bridge/forwarding"
echo 1 >"/proc/sys/net/ipv4/conf/$tap/forwarding"
{
	echo "address replace $stack.100/24 dev $tap"
	echo "link set $tap up"
	echo "route replace default via $stack.2"
	# Pods keep their own addresses, so answers need a route to each node's pods.
	while [ $# -gt 0 ]; do
		echo "route replace $1 via $2 proto 98"
		shift 2
	done
} | ip -batch -
