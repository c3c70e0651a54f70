#!/bin/sh
# Takes a host node out of its cluster for a limited time. The server keeps running, because nothing could start it
# again. The first argument names a function. To end an outage by hand, run as root:
#
#   sh /run/regent-outage/outage.sh revert
set -eu
PATH=/opt/regent/libexec/first:$PATH:/usr/sbin:/sbin:/opt/regent/bin
# A reboot ends the outage, and empties this directory.
STATE=/run/regent-outage

# Prints `yes` if `silence` can work.
can_silence() { [ -z "${SSH_CONNECTION:-}" ] || ! nft list tables >/dev/null 2>&1 || echo yes; }

# Prints `yes` if `reset_server` can work. The kernel of a server that is a container is its host's.
can_reset() { [ "$(readlink /proc/self/ns/pid)" != 'pid:[4026531836]' ] || [ ! -w /proc/sysrq-trigger ] || echo yes; }

# Reboots the server without a shutdown, as soon as the caller has its answer.
reset_server() {
	[ "$(can_reset)" = yes ]
	(sleep 0.2 && echo b >/proc/sysrq-trigger) >/dev/null 2>&1 &
}

revert_after() {
	systemctl stop regent-outage.timer 2>/dev/null || true
	systemd-run --quiet --collect --unit regent-outage --on-active "$1" --timer-property AccuracySec=1s \
		/bin/sh "$STATE/outage.sh" revert
}

# Saves this script, whose text is $1. The outage ends after a minute unless regent can still call `confirm`: its
# connection may depend on something that the outage stops, such as a VPN.
prepare() {
	mkdir -p "$STATE"
	printf '%s' "$1" >"$STATE/outage.sh"
	revert_after 60s
}

# Lets the outage last for the time $1.
confirm() {
	[ -d "$STATE" ] || { echo "the fault cut regent's own connection, and has reverted itself" >&2 && exit 1; }
	revert_after "$1"
}

# Drops every packet, except those between the caller's address and the SSH server.
silence() {
	# shellcheck disable=SC2086 # Four words: the client's address and port, and the server's.
	set -- $SSH_CONNECTION
	case $1 in
	# IPv6 forgets its neighbours within a minute if they cannot answer.
	*:*) ip='icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept; ip6' own=0.0.0.0 ;;
	*) ip=ip own=$3 ;;
	esac
	# Without the second table, the server would go on claiming a virtual IP that has moved.
	nft -f - <<-end
		table inet regent-silence {
			chain input { type filter hook prerouting priority -400; iif lo accept; $ip saddr ${1%\%*} tcp dport $4 accept; drop; }
			chain output { type filter hook output priority -400; oif lo accept; $ip daddr ${1%\%*} tcp sport $4 accept; drop; }
			chain forward { type filter hook forward priority -400; drop; }
		}
		table arp regent-silence {
			chain input { type filter hook input priority 0; arp operation request arp daddr ip != $own drop; }
		}
	end
	mute_announcements 2>/dev/null || true
}

# A keepalived that hears no peer announces the virtual IP through a packet socket, which only this hook sees. The kernel's
# own ARP packets have no socket, and pass. Needs Linux 5.16.
mute_announcements() {
	ip -o -4 address show scope global | while read -r number link _; do
		echo "table netdev regent-silence {
			chain link${number%:} { type filter hook egress device \"$link\" priority 0; meta protocol arp meta skuid >= 0 drop; }
		}"
	done | nft -f -
}

# Prints those of the units $@ that run, and notes them for `revert`.
note_running() {
	for unit; do
		case $(systemctl is-active "$unit") in active | activating | reloading) echo "$unit" ;; esac
	done | tee -a "$STATE/stopped"
}

# Whether containerd also runs containers that are not pods, such as Docker's.
is_containerd_shared() {
	! systemctl is-active --quiet docker || return 0
	for task in /run/containerd/io.containerd.runtime.v2.task/*/*; do
		case $task in */k8s.io/*) ;; *) [ ! -d "$task" ] || return 0 ;; esac
	done
	return 1
}

# Prints the processes of this node's pods. A pod's UID is in the names of its log directory and of its cgroup.
pod_processes() {
	for pod in /var/log/pods/*_*_*; do echo "pod${pod##*_}"; done | sed 'p; s/-/_/g' |
		grep -lsF -f /dev/stdin /proc/[0-9]*/cgroup | cut -d / -f 3
}

# Kills the node's services and pods. keepalived is stopped instead, so that it gives up its address.
kill_node() {
	# The faults within a node do not survive its end.
	[ ! -f /run/regent-fault/revert ] || sh /run/regent-fault/revert >&2
	: >"$STATE/off"
	runtime=containerd
	! is_containerd_shared || runtime=
	# shellcheck disable=SC2086 # The runtime may be absent.
	units=$(note_running $runtime kubelet regent-haproxy)
	mains=$(for unit in $units; do systemctl show --property MainPID --value "$unit"; done | grep -vx 0 || true)
	# shellcheck disable=SC2046,SC2086 # One word per process.
	kill -KILL $mains $(pod_processes) 2>/dev/null || true
	units="$units $(note_running regent-keepalived "$@")"
	# shellcheck disable=SC2086 # One word per unit.
	[ "$units" = ' ' ] || systemctl stop $units
	turns=0
	while left=$(pod_processes) && [ -n "$left" ]; do
		[ $turns -lt 100 ] || { echo 'a process of a pod does not end; it may be waiting for a disk or a file server' >&2 && exit 1; }
		# shellcheck disable=SC2086 # One word per process.
		kill -KILL $left 2>/dev/null || true
		turns=$((turns + 1))
		sleep 0.1
	done
}

# The server's own keepalived stops too, as it would without power.
cut_power() {
	silence
	kill_node keepalived
}

# Ends the outage, if there is one. Prints `off` if the node had been killed.
revert() {
	[ -d "$STATE" ] || return 0
	for family in inet arp netdev; do nft delete table "$family" regent-silence 2>/dev/null || true; done
	if [ -s "$STATE/stopped" ]; then
		xargs systemctl reset-failed <"$STATE/stopped" 2>/dev/null || true
		xargs systemctl start <"$STATE/stopped"
	fi
	[ ! -e "$STATE/off" ] || echo off
	systemctl stop regent-outage.timer 2>/dev/null || true
	rm -rf "$STATE"
}

"$@"
