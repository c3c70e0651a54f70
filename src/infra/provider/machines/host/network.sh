#!/bin/sh
# Fragment: records the server's network and kernel settings, and removes what a node adds to them.

# The settings that regent, kubelet, kube-proxy and CNI plugins change, as PATH:VALUE. Forwarding comes first, because
# changing it resets others.
kernel_settings() (
	cd /proc/sys || exit
	grep -sH '' net/ipv4/ip_forward net/ipv6/conf/all/forwarding net/bridge/bridge-nf-call-* net/ipv4/conf/*/forwarding \
		net/ipv4/conf/*/accept_redirects net/ipv4/conf/*/accept_local net/ipv4/conf/*/route_localnet \
		net/ipv4/conf/*/promote_secondaries net/ipv4/conf/all/arp_ignore net/ipv4/conf/all/arp_announce \
		net/netfilter/nf_conntrack_max net/netfilter/nf_conntrack_tcp_* \
		vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops kernel/keys/root_max* || true
	# Without br_netfilter, which stays loaded, no firewall sees bridged traffic.
	[ -d net/bridge ] || printf 'net/bridge/bridge-nf-call-%stables:0\n' arp ip ip6
)

list_tables() { nft list tables | sed 's/^table //'; }

list_chains() { nft list chains | awk '$1 == "table" { table = $2 " " $3 } $1 == "chain" { print table, $2 }'; }

list_links() { ip -o link show "$@" | sed 's/^[0-9]*: \([^:@]*\).*/\1/'; }

# The routes into the pod range, except those of the server's own configuration.
list_pod_routes() {
	[ -z "$POD_RANGE" ] || ip -o -4 route show root "$POD_RANGE" | awk '!/ proto (kernel|dhcp|static) / { print $1 ~ /^[0-9]/ ? $1 : $2 }'
}

remember_network() {
	remember settings kernel_settings
	remember chains list_chains
	remember links list_links
	remember routes list_pod_routes
	remember tables list_tables
}

# Removes the chains that Kubernetes and CNI plugins have added to a table of iptables ($1), with the jumps to them.
remove_chains() {
	chains=$(list_chains | new_since chains | sed -n "s/^$1 //p" | grep -E '^(KUBE-|CNI-|FLANNEL-|CILIUM_|cali-)') || return 0
	# The node's pods are gone, so a chain for one container belongs to another runtime, which needs the shared ones too.
	if echo "$chains" | grep -qE '^CNI-(DN-)?[0-9a-f]{21,}$'; then chains=$(echo "$chains" | sed '/^CNI-/d'); fi
	nft --handle list table "$1" 2>/dev/null | CHAINS=$chains awk -v table="$1" '
		BEGIN { count = split(ENVIRON["CHAINS"], chains); for (i = 1; i <= count; i++) ours[chains[i]] }
		$1 == "chain" { chain = $2 }
		{ for (i = 1; i < NF; i++) if (($i == "jump" || $i == "goto") && ($(i + 1) in ours)) print "delete rule", table, chain, "handle", $NF }
		END {
			for (chain in ours) print "flush chain", table, chain
			for (chain in ours) print "delete chain", table, chain
		}' | nft --file - || true
}

has_rules() { nft list table "$1" 2>/dev/null | grep -vqE '^(#|table |})|^[[:space:]]*(chain .*|type .* policy accept;|})?$'; }

remove_rules() {
	list_tables | grep -E '^ip6? (filter|nat|mangle|raw)$' | while read -r table; do remove_chains "$table"; done
	list_tables | new_since tables | while read -r table; do
		case ${table#* } in
		kube-proxy | regent[-_]* | flannel-ipv[46] | calico) nft delete table "$table" ;;
		filter | nat | mangle | raw | cni_*) has_rules "$table" || nft delete table "$table" ;;
		esac
	done
}

# keepalived removes the endpoint's address when it stops, but not when it was killed.
remove_endpoint_address() {
	address=$(awk '/virtual_ipaddress/ { getline; print $1 }' /etc/regent/balancer/keepalived.conf 2>/dev/null) || return 0
	[ -z "$address" ] || ip -o -4 address show to "$address" | while read -r _ link _; do ip address delete "$address" dev "$link"; done
}

remove_links() {
	for link in $(list_links | new_since links); do
		case $link in
		cni0)
			# The link of a pod that has just ended goes by itself. Any other belongs to one of the server's containers.
			for _ in 1 2 3 4 5 6 7 8 9 10; do [ -z "$(list_links master cni0)" ] || sleep 0.2; done
			[ -n "$(list_links master cni0)" ] || ip link delete cni0
			;;
		flannel.* | flannel-* | kube-ipvs0 | vxlan.calico | cilium_* | nodelocaldns) ip link delete "$link" 2>/dev/null || true ;;
		esac
	done
}

# Whether new tables or chains remain after the node's have gone. iptables creates its built-in chains on first use.
have_others_added_rules() {
	[ -n "$(list_tables | new_since tables)" ] ||
		list_chains | new_since chains | grep -qvE ' (PREROUTING|INPUT|FORWARD|OUTPUT|POSTROUTING)$'
}

restore_kernel_settings() {
	# Software that has added firewall rules since, such as Docker, may rely on forwarding and on filtering bridges.
	kept='^$'
	! have_others_added_rules || kept='forward\|bridge'
	grep -v "$kept" "$RECORD/before/settings" | while IFS=: read -r name value; do
		[ "$(cat "/proc/sys/$name" 2>/dev/null)" = "$value" ] || echo "$value" 2>/dev/null >"/proc/sys/$name" || true
	done
}

remove_network() {
	[ -f "$RECORD/before/tables" ] || return 0
	remove_endpoint_address
	remove_rules
	remove_links
	ip route flush proto 98 2>/dev/null || true
	list_pod_routes | new_since routes | while read -r range; do ip route flush exact "$range" || true; done
	restore_kernel_settings
	# The tools that this needs are removed next.
	rm "$RECORD/before/tables"
}

# Applies the sysctl files that the administrator has written since the installation.
apply_newer_sysctl_files() {
	find /etc/sysctl.conf /etc/sysctl.d -type f -name '*.conf' -newer "$RECORD/before/settings" 2>/dev/null | sort |
		xargs -r /usr/lib/systemd/systemd-sysctl 2>/dev/null || true
}
