#!/bin/sh
# Sends this node's connections to the Kubernetes API through its own haproxy, and restores the rules if a firewall's
# reload has removed them. Without the rules, clients use kube-proxy and the load balancers.
# Usage: redirect.sh NFT-FILE HAPROXY-SOCKET ADDRESS-OF-THE-KUBERNETES-SERVICE ADDRESS-OF-THE-PROXY
set -u
rules=$1 socket=$2 service=$3 proxy=$4
table='ip regent-api-proxy'

# A NetworkPolicy controller that reads packets from a queue, as kube-network-policies does, sees only forwarded ones.
# Pods would escape it through the proxy.
has_policies() { read -r _ 2>/dev/null </proc/net/netfilter/nfnetlink_queue; }

has_server() {
	echo 'show stat control-plane 2 -1' | socat -t 2 - "UNIX-CONNECT:$socket" 2>/dev/null | grep -q ',UP,'
}

# Whether only the stock way works, because haproxy hangs or its masters have been replaced without regent. A privileged
# port is not redirected.
is_in_the_way() {
	! has_server &&
		curl --disable --silent --fail --insecure --noproxy '*' --max-time 2 --local-port 640-1023 "https://$service/readyz" >/dev/null &&
		sleep 2 && ! has_server
}

# conntrack records a SYN of the node itself before a firewall drops it, and would redirect each resend for two minutes.
# Not every kernel has CONFIG_NF_CONNTRACK_TIMEOUT, so this is loaded apart from the other rules.
forget_dropped_syns() {
	nft -f - <<-RULES
		table $table {
			ct timeout brief { protocol tcp; policy = { syn_sent: 1 }; }
			chain resends { type filter hook output priority -90; ip daddr $proxy ct state new ct timeout set "brief"; }
		}
	RULES
}

loaded=
while :; do
	clients=all pods=cni0 change=
	if [ -n "$loaded" ] && is_in_the_way; then
		clients=none change="flush chain $table api; flush chain $table move"
	elif has_policies; then
		clients=node pods=regent-none
	fi
	# shellcheck disable=SC2086 # The family and the name.
	if [ "$clients" != "$loaded" ] || ! nft list chain $table pods >/dev/null 2>&1; then
		{ echo "define pods = \"$pods\"" && cat "$rules" && echo "$change"; } | nft -f - || exit
		forget_dropped_syns
		echo "redirected clients: $clients"
		[ -n "$loaded" ] || systemd-notify --ready
		loaded=$clients
	fi
	sleep 10
done
