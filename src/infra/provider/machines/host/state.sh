#!/bin/sh
# Installs a Kubernetes node on this server, and removes it again. Run as root:
#
#   sh /var/lib/regent-node/host.sh uninstall    removes the node, with etcd's data; see the function for details
#   sh /var/lib/regent-node/host.sh claim PATH   records a file before it is written, so that `uninstall` reverts it
#
# The first argument names a function. regent joins this script from several files.
# shellcheck disable=SC2034 # The other files use these variables.
set -eu
umask 022
export LC_ALL=C
SERVICE_PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/opt/regent/bin
# Holds nft, the only tool that precedes the server's own: Debian 12's crashes once kube-proxy has created its tables.
FIRST_DIR=/opt/regent/libexec/first
PATH=$FIRST_DIR:$PATH:$SERVICE_PATH

# Shared with transfer.sh, which receives the store's parts into `images`.
NODE_DIR=/var/lib/regent-node
RECORD=$NODE_DIR/host
KUBERNETES_DIR=/etc/kubernetes

fail() {
	echo "$*" >&2
	exit 1
}

has_program() { command -v "$1" >/dev/null; }

has_unit() { systemctl cat "$1" >/dev/null 2>&1; }

# A step outlives a regent that is killed, so the next one waits for it.
lock() {
	exec 9<"$NODE_DIR"
	flock --wait 600 9 || fail "another installation or removal has been running on this server for 10 minutes"
}

# Reads what regent has said about the cluster; host/installation.rs lists the variables.
load_settings() {
	# shellcheck disable=SC1091 # regent writes the file.
	. "$RECORD/settings"
}

# Prints the lab and node that have claimed the server.
owner() { grep -s . "$NODE_DIR/owner" || echo nobody; }

# Whether kubeadm has made the server a node, and has not reset it since.
is_joined() { [ -e "$KUBERNETES_DIR/kubelet.conf" ] || [ -e "$KUBERNETES_DIR/manifests/kube-apiserver.yaml" ]; }

# Whether $1 (LAB/NODE) may take the server from its owner: only an unused installation is left of that one.
is_free_for() {
	if [ -d "$NODE_DIR/node" ] || is_joined; then return 1; fi
	case $(owner) in "${1%%/*}"/*) return 0 ;; esac
	for left in "$NODE_DIR"/set-aside-* "$(load_settings 2>/dev/null && echo "$ETCD_DATA/member")"; do
		[ ! -e "$left" ] || return 1
	done
}

# Prints the server's owner as $1 (LAB/NODE) sees it, the node's state, and an identifier of this boot.
state() {
	if [ "$(owner)" != "$1" ]; then
		if is_free_for "$1"; then echo 'nobody undefined'; else echo "$(owner) undefined"; fi
	elif [ -e "$RECORD/installed" ]; then
		# A server that is a container shares its kernel's boot ID, but not the start time of its first process.
		echo "$1 running $(cat /proc/sys/kernel/random/boot_id)@$(cut -d ' ' -f 22 /proc/1/stat)"
	elif [ -d "$RECORD" ]; then
		echo "$1 off"
	else
		echo "$1 undefined"
	fi
}

# Prints the CA certificates of the cluster that the server is a node of.
print_cluster_ca() {
	if [ -f "$RECORD/settings" ] && is_joined; then
		load_settings
		cat "$PKI/ca.crt" "$KUBERNETES_DIR/pki/ca.crt" 2>/dev/null || true
	fi
}

# Records that regent has made the server a node of its present cluster.
record_cluster_ca() {
	print_cluster_ca >"$RECORD/ca.crt"
	sync "$RECORD/ca.crt"
}

# Prints the CA certificates of the cluster that regent has made the server a node of, or is making it one of.
print_recorded_ca() {
	if systemctl is-active --quiet regent-kubeadm; then print_cluster_ca; else cat "$RECORD/ca.crt" 2>/dev/null || true; fi
}
