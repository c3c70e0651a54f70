#!/bin/sh
# Fragment: what the server checks need to know before an installation.

# Prints the share of the file system of $1, or of its nearest parent, that is available, in percent.
available_percent() {
	path=$1
	until [ -e "$path" ]; do path=$(dirname "$path"); done
	stat --file-system --format '%a %b' "$path" | awk '$2 > 0 { print int(100 * $1 / $2) }'
}

# Prints facts as key=value lines. Changes nothing but a temporary file. The caller sets the variables of the settings.
inspect() {
	set +e
	# shellcheck disable=SC1091 # The server's own file.
	(. /etc/os-release && echo "system=$ID ${VERSION_ID:-}")
	[ ! -d "$RECORD" ] || echo "record=$(owner)"
	! is_joined || echo joined=yes
	[ ! -e "$ETCD_DATA/member" ] || echo "etcd=$ETCD_DATA/member"
	for program in awk bash cmp find flock gzip ip iptables losetup mount sha256sum ss tar xargs; do
		has_program "$program" || echo "missing=$program"
	done
	if ! is_recorded /usr/bin/kubelet && has_program kubelet; then echo "kubelet=$(kubelet --version | sed 's/.* v//')"; fi
	if ! is_recorded /usr/bin/kubeadm && has_program kubeadm; then echo "kubeadm=$(kubeadm version --output short | sed 's/^v//')"; fi
	echo "kubelet-space=$(available_percent /var/lib/kubelet)"
	echo "image-space=$(available_percent /var/lib/containerd)"
	for file in "$CNI_CONF_DIR"/*.conf "$CNI_CONF_DIR"/*.conflist "$CNI_CONF_DIR"/*.json; do
		[ ! -e "$file" ] || { [ -d "$RECORD" ] && ! has_entry kept "$file"; } || echo "cni-config=$file"
	done
	[ "$(cat /sys/fs/selinux/enforce 2>/dev/null)" != 1 ] || echo selinux=enforcing
	[ "$(cat /proc/sys/net/ipv6/conf/default/forwarding 2>/dev/null)" = 1 ] || echo ipv6-forwarding=off
	if systemctl is-active --quiet firewalld; then
		echo "firewalld=$(firewall-cmd --get-zone-of-source="$POD_SUBNET" 2>/dev/null)"
	fi
	! server_has_containerd || inspect_containerd
	return 0
}

inspect_containerd() {
	echo "containerd=$(containerd --version 2>/dev/null | awk '{ sub("^v", "", $3); print $3 }')"
	echo "containerd-config=$(containerd_config_file)"
	[ -z "$(list_foreign containers)" ] || echo containerd-busy=yes
	! containerd_lacks_proxy || echo containerd-proxy=missing
	problems=$(containerd_problems)
	for problem in $problems; do echo "containerd-problem=$problem"; done
	case $problems in '' | unit | socket) return ;; esac
	trial=$(mktemp)
	! try_adjusting "$trial" || echo containerd-adjustable=yes
	rm -f "$trial"
}
