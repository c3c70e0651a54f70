#!/bin/sh
# Fragment: Debian and Ubuntu. family.sh describes the functions.

debian_owner() {
	name=$(dpkg-query --search "$1" 2>/dev/null | sed -n '/^[^ ]*: /{s/: .*//p;q}')
	[ -n "$name" ] && dpkg-query --show --showformat '${Package}=${Version}\n' "$name"
}
# Older packages list /lib for what is in /usr/lib.
debian_owned() {
	for path; do case $path in /usr/lib/*) set -- "$@" "${path#/usr}" ;; esac; done
	dpkg-query --search "$@" 2>/dev/null | sed -n -e '/diversion /d' -e 's|: /lib/|: /usr/lib/|' -e 's|^.*: /|/|p'
}
debian_packages() { dpkg-query --show --showformat '${Package}\n'; }
debian_origin() { apt-cache madison "$1" | awk -F '|' '{ split($3, place, " "); print place[1] }' | sort -u; }
debian_repositories() { printf '%s\n' /etc/apt/sources.list /etc/apt/sources.list.d/*.list /etc/apt/sources.list.d/*.sources; }
debian_install() {
	# Ubuntu's needrestart would restart the server's other services.
	export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
	apt-get -qq update
	apt-get -qq install --no-install-recommends --no-remove -o DPkg::Lock::Timeout=120 -o Dpkg::Options::=--force-confold "$@"
}
debian_hold() { apt-mark hold "$@" >/dev/null; }
debian_unhold() { apt-mark unhold "$@" >/dev/null; }
debian_remove() { dpkg --force-hold --purge "$@" >/dev/null; }
debian_undivert() { dpkg-divert --quiet --local --no-rename --divert "$1.before-regent" --remove "$1"; }
debian_relabel() { :; }
debian_kubelet_defaults() { echo /etc/default/kubelet; }
# Not every dpkg has zstd.
debian_reads_packed() { ldd "$(command -v dpkg-deb)" 2>/dev/null | grep -q libzstd; }
debian_unpack() { dpkg-deb --fsys-tarfile -; }
