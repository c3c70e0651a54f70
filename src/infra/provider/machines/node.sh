#!/bin/sh
# A node on a machine that exists: a system container in /var/lib/regent-node, in the machine's own network. The machine's other
# files, packages and services are none of its business. Arguments: a function below, and what that takes.
set -eu
# Not regent's own directory: it may run on this machine too.
home=/var/lib/regent-node
node=$home/node
unit=regent-node.service
name=regent-node
# The port at which other machines fetch an image: firewalls let it through, and no node has it yet.
offered=6443
# Where kubeadm has what makes a machine a node, if it is one itself.
kubernetes=/etc/kubernetes
# The hashes of the binaries that upgrades have replaced and installed.
upgraded=/var/lib/regent/upgraded-binaries
net=/proc/sys/net
# What the pods' plugins note of each pod until it is gone: `NETWORK-CONTAINER-INTERFACE`.
pods=$node/upper/var/lib/cni/results

# Sets `first`: PID 1 of the node, as the machine counts it. Fails where there is none.
alive() {
	main=$(systemctl show --property MainPID --value $unit)
	first=$(cat "/proc/${main:-0}/task/${main:-0}/children" 2>/dev/null) || return 1
	first=${first%% *}
	[ -n "$first" ]
}

# Where the node's processes can be frozen, whichever version of cgroups there is.
groups() {
	for root in /sys/fs/cgroup /sys/fs/cgroup/freezer; do
		[ ! -d $root/machine/$name ] || echo $root/machine/$name
	done
}

freeze() {
	for group in $(groups); do
		[ ! -f "$group/freezer.state" ] || echo "$1" >"$group/freezer.state"
		[ ! -f "$group/cgroup.freeze" ] || echo "$2" >"$group/cgroup.freeze"
	done
}

# Whose node is here, then `undefined`, `off`, `paused` or `running`, and what tells this boot from the next.
state() {
	[ -f $home/owner ] || { echo 'nobody undefined'; return; }
	read -r owner <$home/owner
	[ -d $node/upper ] || { echo "$owner undefined"; return; }
	alive || { echo "$owner off"; return; }
	for group in $(groups); do
		if grep -qsx FROZEN "$group/freezer.state" || grep -qsx 1 "$group/cgroup.freeze"; then
			echo "$owner paused $first"
			return
		fi
	done
	echo "$owner running $first@$(stat -c %Y "/proc/$first")"
}

# The same of a machine that somebody else has set up as the node: it is no lab's, and one while it has joined a cluster. A renewal that was killed
# may have left it without the first of these files; a reset takes both.
host() {
	if [ -e $kubernetes/kubelet.conf ] || [ -e $kubernetes/pki/ca.crt ] || [ -e $kubernetes/manifests/kube-apiserver.yaml ]; then
		echo "nobody running $(cat /proc/sys/kernel/random/boot_id)"
	else
		echo 'nobody undefined'
	fi
}

# What the node was made of, as regent's store has it; nothing of one that was made before that was noted.
boots() { cat $node/boot.json 2>/dev/null || true; }

end_outage() { [ ! -f /run/regent-outage/outage.sh ] || sh /run/regent-outage/outage.sh revert >/dev/null; }

# Takes the machine out of the cluster that it was set up for. What was installed on it stays, and what an upgrade has replaced of that comes back.
# $1: the certificate directory.
release() {
	end_outage
	kubeadm reset --force --cert-dir "${1:-$kubernetes/pki}" --skip-phases=remove-etcd-member >/dev/null
	rm -rf /var/lib/regent/etcd-before-upgrade /var/lib/regent/manifests-before-upgrade /var/lib/regent/settings-before
	forget
	systemctl stop kubelet
	for program in kubeadm kubectl kubelet; do
		path=$(command -v $program) && [ -e "$path.before-regent" ] || continue
		os undivert "$path" 2>/dev/null || true
		# A binary that the owner has installed since the upgrade stays.
		if grep -qsF "  $path" $upgraded && ! grep -qxF "$(sha256sum "$path")" $upgraded; then
			rm "$path.before-regent"
		else
			mv -f "$path.before-regent" "$path"
		fi
	done
	rm -f $upgraded
	rmdir /var/lib/regent 2>/dev/null || true
}

# Leaves nothing on such a machine that regent needed there. It may run there too, with files of its own beside these.
forget() {
	end_outage
	for image in $(ctr --namespace k8s.io images list --quiet 2>/dev/null | grep '^regent\.internal/' || true); do
		ctr --namespace k8s.io images remove "$image" >/dev/null
	done
	# A fault within it may still be in force.
	[ ! -f /run/regent-fault/revert ] || sh /run/regent-fault/revert
	rm -rf /run/regent-fault /run/regent/ssh-* /run/regent/authority /run/regent/*.yaml /run/regent/*.conf \
		/run/regent/backup.lock /var/lib/regent/images /var/lib/regent/lent /var/lib/regent/settings /var/lib/regent/pki /var/log/regent
	rmdir /run/regent /var/lib/regent 2>/dev/null || true
}

# Whether the kernel resets such a machine for us. That of a container is its host's.
has_reset() { [ "$(readlink /proc/self/ns/pid)" != 'pid:[4026531836]' ] || [ ! -w /proc/sysrq-trigger ] || echo yes; }

# Has it boot at once, without a word to anyone but whoever waits for this answer.
reset_host() {
	[ "$(has_reset)" = yes ]
	(sleep 0.2 && echo b >/proc/sysrq-trigger) >/dev/null 2>&1 &
}

# What the node's first processes have said last.
console() { journalctl --quiet --output cat --lines 20 --unit $unit; }

# The image's own: the machine need not have one. Not by `chroot`: that of uutils 0.0.30 looks for the directory once more when it is in it.
nft() { unshare --root "$(cat $node/lower)" /usr/sbin/nft "$@"; }

# The address that the node's load balancer may have, if it is one.
endpoint() {
	awk '/virtual_ipaddress/ { getline; sub("/.*", ""); print $1 }' $node/upper/etc/keepalived/keepalived.conf 2>/dev/null || true
}

# Nobody but whoever has logged in to say this hears the machine, or is heard by it.
silence() {
	client=${SSH_CONNECTION%% *} port=${SSH_CONNECTION##* } address=$(endpoint)
	# Without its neighbours' questions IPv6 forgets the way within a minute.
	case $client in
	*:*) ip='icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept; ip6' ;;
	*) ip=ip ;;
	esac
	nft -f - <<-end
		table inet regent-silence {
			chain input { type filter hook prerouting priority -400; iif lo accept; $ip saddr $client tcp dport $port accept; drop; }
			chain output { type filter hook output priority -400; oif lo accept; $ip daddr $client tcp sport $port accept; drop; }
			chain forward { type filter hook forward priority -400; drop; }
		}
	end
	[ -z "$address" ] || nft -f - <<-end
		table arp regent-silence {
			chain input { type filter hook input priority 0; arp daddr ip $address drop; }
		}
	end
}

# Those of the machine's tables that match the pattern $1: a line each, of family and name.
tables() { nft list tables 2>/dev/null | sed -nE "s/^table ($1)$/\\1/p"; }

drop_tables() {
	tables "$1" | while read -r family table; do nft delete table "$family" "$table" 2>/dev/null || true; done
}

hear() { drop_tables '(inet|arp) regent-silence'; }

# The names that the pods' plugins give chains of iptables for each of the node's pods (`FormatChainName` of theirs).
chains_of_pods() {
	for pod in $pods/*; do
		sum=$(printf %s "${pod##*/}" | sed -E 's/-([0-9a-f]{64})-[^-]*$/\1/' | sha512sum)
		printf 'CNI-%.24s\nCNI-DN-%.21s\n' "$sum" "$sum"
	done
}

# Chains that were there before the node, and those of the machine's own containers that have come since by the same plugins.
chains_of_others() {
	cat $home/chains 2>/dev/null || true
	chains=$(nft list chains 2>/dev/null | awk '$1 == "chain" && $2 ~ /^CNI-/ { print $2 }' | grep -vxF "$(chains_of_pods)") || return 0
	# Some lead to those of all containers.
	! echo "$chains" | grep -qE '^CNI-(DN-)?[0-9a-f]{21,}$' || echo "$chains"
}

# What kubelet and the pods' plugins have by iptables in table $1, but for the chains $2; the table goes with them if it came with them.
forget_rules() {
	# shellcheck disable=SC2086 # family and name
	nft -a list table $1 2>/dev/null | awk -v table="$1" -v others="$2" '
		function is_ours(chain) { return chain ~ /^(KUBE|CNI|FLANNEL)-/ && !index(others, " " chain " ") }
		$1 == "chain" { chain = $2; if (is_ours(chain)) ours[chain] }
		/ jump / { to = $0; sub(/.* jump /, "", to); sub(/ .*/, "", to) }
		/ jump / && is_ours(to) { print "delete rule " table " " chain " handle " $NF }
		END {
			for (chain in ours) print "flush chain " table " " chain
			for (chain in ours) print "delete chain " table " " chain
		}' | nft -f - 2>/dev/null || true
	if ! grep -qsx "table $1" $home/tables &&
		! nft list table $1 2>/dev/null | grep -vqE '^(#|table |})|^[[:space:]]*(chain .*|type .* policy accept;|})?$'; then
		nft delete table $1 2>/dev/null || true
	fi
}

# The links of containers, the node's pods and maybe others.
on_bridge() { ip -o link show master cni0 2>/dev/null | sed 's/^[0-9]*: \([^:@]*\).*/\1/'; }

# Where routes lead within the range $1, but for those of the machine's own configuration.
routes() { ip -o -4 route show root "$1" | grep -vE ' proto (kernel|dhcp|static) ' | awk '{ print $1 ~ /^[0-9]/ ? $1 : $2 }'; }

# Those that somebody's network for pods has made from within the node. One to a range that the next node gets would hide its pods.
forget_routes() {
	[ -f $node/routes ] || return 0
	routes "$(cat $node/pods)" | grep -vxFf $node/routes | while read -r range; do ip route flush exact "$range" || true; done
}

# What the node has made of the machine's network, and what a machine that lost its power would not have any more.
forget_network() {
	hear
	drop_tables 'ip6? kube-proxy|ip regent_pods|inet (regent-loss|regent-outbound-loss|regent-delay|regent-partition|regent-outbound-partition)'
	for link in /sys/class/net/*; do
		tc qdisc delete dev "${link##*/}" root handle 7e9e: 2>/dev/null || true
	done
	others=" $(chains_of_others | tr '\n' ' ') "
	tables 'ip6? (filter|mangle|nat)' | while read -r table; do forget_rules "$table" "$others"; done
	# A pod's network lives on for a while where a connection had not ended. Who else is on that bridge is none of the node's.
	for link in $(on_bridge); do
		! grep -qs "\"$link\"" $pods/* || ip link delete "$link" 2>/dev/null || true
	done
	# Nothing is noted yet of a pod that was just coming, whose link goes by itself.
	turns=20
	while [ -n "$(on_bridge)" ] && [ $turns -gt 0 ]; do
		turns=$((turns - 1))
		sleep 0.1
	done
	[ -n "$(on_bridge)" ] || ip link delete cni0 2>/dev/null || true
	# Flannel leaves its VXLAN device and its tables behind.
	if grep -qs '"flannel"' $node/upper/etc/cni/net.d/*; then
		ip link delete flannel.1 2>/dev/null || true
		drop_tables 'ip flannel-ipv4|ip6 flannel-ipv6'
	fi
	ip route flush proto 98 2>/dev/null || true
	forget_routes
	address=$(endpoint)
	[ -z "$address" ] || ip -o -4 address show to "$address/32" | while read -r _ link _; do
		ip address delete "$address/32" dev "$link" 2>/dev/null || true
	done
}

# What the unit runs, as PID 1 of namespaces of its own.
boot() {
	modprobe -a overlay br_netfilter nf_tables 2>/dev/null || true
	forget_network
	cat /run/systemd/resolve/resolv.conf >$node/upper/etc/resolv.conf 2>/dev/null ||
		cat /etc/resolv.conf >$node/upper/etc/resolv.conf
	# A pod would look for these in itself.
	if grep ^nameserver $node/upper/etc/resolv.conf | grep -qv -e ' 127\.' -e ' ::1$'; then
		sed -i -e '/^nameserver *127\./d' -e '/^nameserver *::1$/d' $node/upper/etc/resolv.conf
	fi
	cd $node
	mount -t overlay -o "lowerdir=$(cat lower),upperdir=$node/upper,workdir=$node/work" overlay root
	for data in containerd etcd kubelet; do mount --bind var/$data root/var/lib/$data; done
	cd root
	mount -t proc proc proc
	mount --bind proc/sys proc/sys
	mount -o remount,bind,ro proc/sys
	mount -t sysfs -o ro sysfs sys
	mount --rbind /sys/fs/cgroup sys/fs/cgroup
	mount -t tmpfs -o mode=755,nosuid tmpfs dev
	# Not by `cp -a`: that of uutils 0.0.30 reads them, until the machine has no memory left.
	tar -C /dev -cf - null zero full random urandom tty kmsg | tar -C dev -xf -
	mkdir dev/pts dev/shm dev/mqueue
	mount -t devpts -o newinstance,ptmxmode=0666,mode=0620,gid=5 devpts dev/pts
	mount -t tmpfs -o mode=1777 tmpfs dev/shm
	mount -t mqueue mqueue dev/mqueue
	ln -s pts/ptmx dev/ptmx
	ln -s /proc/self/fd dev/fd
	pivot_root . mnt
	exec env -i container=lxc REGENT_CGROUP=$name /usr/sbin/chroot . /bin/sh -c 'umount -l /mnt && exec /usr/lib/regent/node-init'
}

# An SSH server of the node's own for one connection, which comes on standard input. A node that boots is waited for: whoever is sent away comes
# again, with another login.
enter() {
	alive
	turns=0
	# Before that it may still have the machine's root and keys, and nobody would start services for who comes.
	until [ "$(cat "/proc/$first/comm")" = systemd ] && [ -S "/proc/$first/root/run/systemd/private" ] &&
		[ -S "/proc/$first/root/run/dbus/system_bus_socket" ]; do
		[ $turns -lt 30 ]
		[ -d "/proc/$first" ]
		turns=$((turns + 1))
		sleep 0.1
	done
	# The server is a child of this shell, which is no process of the node's. A child of nsenter's own would have that stop as the node's system stops
	# all of its processes, to end them: nobody would take note of their end, and the node would be neither off nor booted again.
	exec nsenter --target "$first" --mount --uts --ipc --pid --no-fork -- /bin/sh -c 'mkdir -p /run/sshd && /usr/sbin/sshd -i; exit'
}

# Says whose all of it is that comes, and makes room for it: of the images only those that are named stay.
claim() {
	mkdir -p -m 700 $home
	echo "$1" >$home/owner
	withdraw
	shift
	for image in $home/images/*; do
		case " $* " in *" ${image##*/} "*) ;; *) rm -rf "$image" ;; esac
	done
}

# Those of the network, `PATH:VALUE`. Without br_netfilter, which the node will load, no firewall sees what passes a bridge.
settings() {
	grep -rs '' $net || true
	[ -d $net/bridge ] || printf "$net/bridge/bridge-nf-call-%stables:0\n" arp ip ip6
}

# Makes the place for a node and takes what it is told on standard input: the files that make it that node. $1: the images' databases.
make() {
	# An `up` that was killed may have begun an offer late, and a parcel of what nobody needs any more.
	withdraw
	rm -f $home/begun.*
	[ -f $home/sysctl ] || settings >$home/sysctl
	rm -rf $node $home/node.partial
	mkdir -p $home/node.partial/upper $home/node.partial/work $home/node.partial/root $home/node.partial/var
	cd $home/node.partial
	tar -xf -
	for data in etcd kubelet; do mkdir -p var/$data; done
	images=$(cat images)
	if [ -z "$images" ]; then mkdir var/containerd; else
		# By hard links, but for what is written into.
		cp -al "$images" var/containerd
		# uutils 0.0.30 gives every directory the mode 700, so containers without root could not read their own files.
		(cd "$images" && find . -type d -print0 | tar --null --no-recursion --numeric-owner -T - -cf -) | tar -C var/containerd -xf -
		for database in $1; do
			rm var/containerd/"$database"
			cp -p "$images/$database" var/containerd/"$database"
		done
	fi
	for service in ssh systemd-networkd systemd-networkd-wait-online; do
		ln -sf /dev/null upper/etc/systemd/system/$service.service
	done
	# It would be for the server's other services, too.
	mkdir -p upper/etc/sysctl.d
	ln -sf /dev/null upper/etc/sysctl.d/61-silence.conf
	[ ! -f pods ] || routes "$(cat pods)" >routes
	[ -f $home/tables ] || unshare --root "$(cat lower)" /usr/sbin/nft list tables >$home/tables
	[ -f $home/chains ] || unshare --root "$(cat lower)" /usr/sbin/nft list chains | awk '$1 == "chain" { print $2 }' >$home/chains
	# A machine that loses its power now would have names without content.
	sync -f .
	mv unit /etc/systemd/system/$unit
	cd /
	mv $home/node.partial $node
	# systemd finds a new unit without reading all of the machine's anew; that of a node that was set aside it still has.
	systemctl enable --quiet --no-reload $unit
	[ "$(systemctl show --property NeedDaemonReload --value $unit)" = no ] || systemctl daemon-reload
	sync -f /etc/systemd/system
}

# Takes an image of this name from standard input, whole or not at all: its disk may be full, and who sends it may be gone. $2: `packed`, or nothing.
receive() {
	# What machines that lost their power have left. Whoever still lives hears late that his sender is gone, and removes his own.
	for part in $home/images/.*.*; do
		[ -d "/proc/${part##*.}" ] || rm -rf "$part"
	done
	part=$home/images/.$1.$$
	trap 'rm -rf "$part"' EXIT
	mkdir -p "$part"
	if [ "$2" = packed ]; then
		{ os unpack && mkdir "$part/.sound"; } | unpack
		rmdir "$part/.sound"
	else
		unpack
	fi
	# It comes last.
	rmdir "$part/.whole"
	sync -f "$part"
	# Such a one may have had all of it.
	[ -d "$home/images/$1" ] || mv "$part" "$home/images/$1"
}

# The disk gets every 25 MB while more comes, and who unpacks waits until it has those before: an etcd on the same disk waits for all that it has yet
# to write.
unpack() {
	tar -b 128 --checkpoint=400 --checkpoint-action="exec=flock $home/owner true; flock $home/owner sync -f $part >/dev/null 2>&1 &" -xf - -C "$part"
}

# Ends whoever still takes an image for a regent that is gone. Each such call of this script is a process group, by a login of its own.
stop_receiving() {
	for call in $(grep -lszxF "REGENT_RECEIVER=$home" /proc/[0-9]*/environ); do
		read -r _ _ _ _ group _ 2>/dev/null <"${call%/*}/stat" || continue
		kill -KILL "-$group" 2>/dev/null || true
	done
}

# How many bytes have come of the packed image with the SHA-256 $1.
begun() { stat -c %s "$home/begun.$1" 2>/dev/null || echo 0; }

# Keeps a packed image if it has $1 bytes and the SHA-256 $2. It comes on standard input from its byte $3 on; what is cut off stays for the next try.
# What follows is a command that runs the reader, with another input.
keep() {
	bytes=$1 sum=$2 from=$3 begun=$home/begun.$2
	shift 3
	# Who had it before may still write, the same to the same places.
	"$@" dd of="$begun" bs=1M iflag=count_bytes,fullblock count=$((bytes - from)) oflag=seek_bytes seek="$from" conv=notrunc status=none ||
		{ rm -f "$begun"; return 1; }
	[ "$(begun "$sum")" = "$bytes" ] || { echo 'the image was cut off' >&2; return 1; }
	[ "$(sha256sum <"$begun")" = "$sum  -" ] || { rm "$begun"; echo 'what has come is not that image' >&2; return 1; }
	mv "$begun" $home/packed
}

# Unpacks what is kept, as the image of this name. A host node's parts, NAME.packed, stay packed until they are installed.
open() {
	case $1 in
	*.packed) { [ -d $home/images ] || mkdir $home/images; } && ln -f $home/packed "$home/images/$1" ;;
	*) receive "$1" packed <$home/packed ;;
	esac
}

# The same where nobody else needs it: what is open can be read to its end.
use_up() {
	case $1 in
	*.packed) open "$1" && rm $home/packed ;;
	*) { rm $home/packed && receive "$1" packed; } <$home/packed ;;
	esac
}

# Whether somebody hands out an image at this address.
is_offered() { timeout 3 bash -c ": </dev/tcp/$1/$offered" 2>/dev/null; }

# Hands out what is kept at the address $1: it is no secret. Whoever does not find it there is sent his own.
offer() {
	systemd-run --quiet --collect --unit regent-offer --property RuntimeMaxSec=30min --property StandardError=null \
		systemd-socket-activate --accept --inetd --listen "$1:$offered" cat $home/packed || return 0
	for _ in 1 2 3 4 5 6 7 8 9 10; do
		if is_offered "$1"; then break; else sleep 0.1; fi
	done
}

# Takes the image $4 from who offers it at $3.
fetch() {
	is_offered "$3" || { echo "nobody answers at $3 port $offered" >&2; return 1; }
	keep "$1" "$2" 0 timeout 600 bash -c "exec \"\$@\" </dev/tcp/$3/$offered" bash
	use_up "$4"
}

withdraw() {
	systemctl stop regent-offer.service 2>/dev/null || true
	rm -f $home/packed
}

# `yes` where an image is there, and else how it may come: not every dpkg reads what zstd has packed.
has() {
	if [ -e "$home/images/$1" ]; then
		echo yes
	elif os reads_packed; then
		echo packed
	fi
}

# What dead containers have left: kubelet would look through it for seconds per container. In hierarchies of version 1 that the machine's
# systemd does not use a unit has no group of its own.
clear_groups() {
	for parent in machine/$name system.slice/$unit system.slice/kubepods.slice; do
		for group in /sys/fs/cgroup/$parent /sys/fs/cgroup/*/$parent; do
			[ ! -d "$group" ] || find "$group" -depth -type d -exec rmdir {} + 2>/dev/null || true
		done
	done
}

# Does something to the node that ends by itself after the time $1, should whoever does it never come back.
fault() {
	systemctl stop regent-revert.timer 2>/dev/null || true
	systemd-run --quiet --collect --unit regent-revert --on-active "$1" --timer-property AccuracySec=1s /bin/sh $node/node.sh start
	shift
	"$@"
}

start() {
	systemctl stop regent-revert.timer 2>/dev/null || true
	freeze THAWED 0
	alive || clear_groups
	hear
	systemctl reset-failed $unit 2>/dev/null || true
	systemctl start $unit
}

# SIGRTMIN+4: systemd(1) defines it for containers.
stop() {
	turns=0
	while alive; do
		[ $turns -lt 1000 ] || { echo 'the node has not shut down within 200 s' >&2; return 1; }
		# Again every 10 s: until systemd listens it is lost.
		[ $((turns % 50)) -ne 0 ] || kill -38 "$first" || true
		turns=$((turns + 1))
		sleep 0.2
	done
}

# Everything at once. Who waits for a disk, or for another machine's files, dies only when that answers.
end() {
	alive || return 0
	kill -KILL "$first"
	freeze THAWED 0
	turns=0
	while alive; do
		# runc freezes a container while it sets its limits, and on version 1 of cgroups nobody dies there.
		echo THAWED | find /sys/fs/cgroup/freezer/machine/$name -name freezer.state -exec tee {} + >/dev/null 2>&1 || true
		[ $turns -lt 200 ] || {
			echo 'the node was killed and does not end: a process waits for a disk, or for files of a machine that is gone; a reboot ends it' >&2
			return 1
		}
		turns=$((turns + 1))
		sleep 0.05
	done
}

cut() {
	silence
	end
}

# Its reset button: a new boot, without a word to anyone.
reset() {
	cut
	start
}

# Ends the node for certain, and keeps it where nothing boots it; prints where.
aside() {
	end
	forget_network
	aside=$home/set-aside-$(date +%Y%m%dT%H%M%S)
	mv $node "$aside"
	echo "$aside"
}

restore_settings() {
	settings >$home/now
	# Who has come with rules since may rely on packets being handed on, and on what these see.
	kept='^$'
	[ ! -d $node ] || ! nft list tables | grep -vqxFf $home/tables || kept='forward\|bridge'
	# Others are the administrator's, who may have changed them since.
	nodes='/(ip_forward|ip_nonlocal_bind|bridge|netfilter|nf_conntrack|conf|neigh|route)'
	grep -vxFf $home/now $home/sysctl | grep -E "$nodes" | grep -v "$kept" | while IFS= read -r line; do
		echo "${line#*:}" 2>/dev/null >"${line%%:*}" || true
	done
	# What the administrator has settled since is in files of his own.
	forward=$(cat $net/ipv4/ip_forward)
	systemctl restart systemd-sysctl 2>/dev/null || true
	# Whoever has packets handed on may have settled that while it ran.
	[ "$forward" = 0 ] || echo 1 >$net/ipv4/ip_forward
}

# Nothing of it is left, but for what was set aside, which stays until the lab goes, and what $1 names, which a node that comes back needs.
remove() {
	[ -e $home ] || return 0
	if [ -d $node ]; then
		end
		forget_network
	fi
	[ -n "${1:-}" ] || stop_receiving
	withdraw
	systemctl stop regent-revert.timer 2>/dev/null || true
	systemctl disable --quiet $unit 2>/dev/null || true
	rm -f /etc/systemd/system/$unit
	systemctl daemon-reload
	# That file refuses it.
	systemctl stop $unit 2>/dev/null || true
	systemctl reset-failed $unit 2>/dev/null || true
	clear_groups
	# Refused, as it should be, while somebody else's are in it.
	rmdir /sys/fs/cgroup/machine /sys/fs/cgroup/*/machine 2>/dev/null || true
	[ ! -f $home/sysctl ] || restore_settings
	find $home -mindepth 1 -maxdepth 1 ! -name owner ! -name 'set-aside-*' ! -name "${1:-}" -exec rm -rf {} +
	[ -n "$(ls -d $home/set-aside-* $home/images 2>/dev/null)" ] || rm -rf $home
}

# Nor is that.
sweep() {
	remove
	rm -rf $home
}

# By this, stop_receiving finds their processes.
case ${1:-} in receive | keep | open | use_up | fetch) export REGENT_RECEIVER=$home ;; esac
"$@"
