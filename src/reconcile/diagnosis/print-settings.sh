#!/bin/sh
# Prints the settings that the nodes of one role usually share, as lines of `SOURCE: SETTING`. Changes nothing, and reads no
# key. Takes no arguments. Runs without `set -e`.
of() { sed -n "s|^[[:space:]]*\(- \)\?\([^#[:space:]]\)|$1: \2|p"; }

# The same for a file of YAML, TOML or INI. It names each line's section, since `enabled: false` alone says little.
lines_of() {
	awk -v source="a line in $1" '
		/^[ \t]*(#|$)/ { next }
		{
			match($0, /^[ \t]*(- )?/)
			line = substr($0, RLENGTH + 1)
			while (open && depth[open] >= RLENGTH) open--
			section = open ? key[open] : header
		}
		line ~ /^\[.*\]$/ { header = line; next }
		line ~ /^[^ ]*:$/ { depth[++open] = RLENGTH; key[open] = substr(line, 1, length(line) - 1); next }
		{ print source (section == "" || line ~ /^--/ ? "" : " (under " section ")") ": " line }'
}

for file in /var/lib/kubelet/config.yaml /etc/kubernetes/manifests/* \
	/etc/containerd/config.toml /etc/hosts /etc/resolv.conf \
	$(systemctl show --property DropInPaths --value kubelet containerd haproxy keepalived); do
	# Each member has the list of the time when it joined. A variable's value or a registry's login may be a secret.
	[ ! -f "$file" ] || grep -v -E -e '--initial-cluster(-state)?=' -e '^[ -]*value:' -e '^\s*(auth|password|identitytoken)\s*=' "$file" | lines_of "$file"
done
for file in /var/lib/kubelet/kubeadm-flags.env /etc/default/kubelet; do
	grep -s -v '^#' "$file" | grep -o -e "--[^ \"']*\( [^- \"'][^ \"']*\)\?" | of "a flag in $file"
done
for file in /etc/kubernetes/kubelet.conf /etc/kubernetes/controller-manager.conf /etc/kubernetes/scheduler.conf; do
	grep -s -e '^ *server: ' -e '^ *client-certificate: ' "$file" | of "a line in $file"
done
for file in ca.crt front-proxy-ca.crt etcd/ca.crt sa.pub; do
	cksum <"$REGENT_PKI/$file" | of "checksum of $REGENT_PKI/$file"
done 2>/dev/null
for file in "$REGENT_PKI"/apiserver*.crt "$REGENT_PKI"/front-proxy-client.crt "$REGENT_PKI"/etcd/peer.crt "$REGENT_PKI"/etcd/server.crt; do
	[ ! -f "$file" ] || openssl x509 -in "$file" -noout -issuer -subject -ext subjectAltName,extendedKeyUsage |
		awk -v file="$file" -F ', *' '!/^X509/ { sub(/^ */, ""); for (at = 1; at <= NF; at++) print "in the certificate " file ": " $at }'
done 2>/dev/null
findmnt --raw --noheadings --output TARGET,FSTYPE | grep -E '^/(etc|opt|usr|var)/' | grep -v -E '/(pods|plugins|containerd)/' | of mount
find /opt/cni/bin /etc/cni/net.d "$REGENT_PKI" -type f \( -empty -printf '%p, empty\n' -o -perm -u+x -printf '%p, executable\n' -o -print \) 2>/dev/null | of file

# Pods come and go, and keepalived moves its address.
others() { grep -v -E 'veth|cali|lxc|cni0|proto keepalived'; }
ip -4 -oneline address | others | awk '{ print $4, "on", $2 }' | of address
ip -oneline link | others | sed 's/^[0-9]*: \([^:@]*\)[^ ]* [^ ]* \(mtu [0-9]*\).* \(state [A-Z]*\).*/\1 \2 \3/' | of link
ip -oneline link | grep ' veth' | grep -q -v ' master ' && echo "link: a pod's veth that is on no bridge"
ip -4 route | others | of route
ip -4 route | grep -c ' via ' | of 'routes with a gateway'
ip -4 rule | tr '\t' ' ' | of 'routing rule'
ip xfrm policy 2>/dev/null | grep '^src' | of 'IPsec policy'
# A tunnel has one for each other node, with that node's own MAC address.
ip -4 neighbour show nud permanent | sed -E '/ dev (flannel|vxlan)/s/ lladdr [^ ]*//' | of 'fixed neighbour'
tc qdisc 2>/dev/null | others | grep -v ' noqueue ' | of 'traffic control'
iptables-save 2>/dev/null | sed 's/ \[[0-9:]*\]$//' | grep -v -E 'KUBE-|CNI-|cali-|CILIUM' |
	awk '/^\*/ { table = substr($0, 2) } /^-A |^:[A-Z]* DROP/ { print "-t", table, $0 }' | of iptables
nft list tables 2>/dev/null | while read -r _ family table; do
	# regent's own reactions to a failure are never its cause.
	case $table in regent-step-aside | regent-etcd-starts) continue ;; esac
	# iptables-save has shown the rules of its own tables, which stay when their last rule is deleted.
	case $family.$table in ip*.filter | ip*.nat | ip*.mangle | ip*.raw) continue ;; esac
	case $table in kube-proxy | cni*) echo "nftables: table $family $table" && continue ;; esac
	nft --stateless --terse list table "$family" "$table" | grep -v -e '[{}]$' -e 'policy accept;$' | of "nftables table $table"
done
sysctl --all --pattern '^net\.(ipv4\.(conf\.|ip_)|bridge\.)' 2>/dev/null | others | tr '\t' ' ' | of sysctl
exit 0
