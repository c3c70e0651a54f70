#!/bin/sh
# Prints what a new node copies from a server, or is compared on. Changes nothing. The output may contain secrets.
# Usage: describe-server.sh NODE-ADDRESS CERTIFICATE-DIRECTORY
#
# Each line is "KEY VALUE", or "file BASE64 NAME". A fact that cannot be read is left out.
set +eu
export LC_ALL=C
exec 2>/dev/null
address=$1 pki=$2

blob() { printf 'file %s %s\n' "$(base64 --wrap 0)" "$1"; }
files() {
	for file; do
		# shellcheck disable=SC2094 # blob only prints the name.
		[ ! -f "$file" ] || [ "$(stat -L -c %s "$file")" -gt 1048576 ] || blob "$file" <"$file"
	done
}
pid_of() { systemctl show --property MainPID --value "$1"; }

# shellcheck disable=SC1091
(. /etc/os-release && echo "system $ID $VERSION_ID")
echo "architecture $(uname -m)"
if [ -f /sys/fs/cgroup/cgroup.controllers ]; then echo 'cgroup v2'; else echo 'cgroup v1'; fi
[ "$(wc -l </proc/swaps)" -le 1 ] || echo 'swap on'
[ ! -e /run/systemd/resolve/resolv.conf ] || ! systemctl is-active --quiet systemd-resolved || echo 'resolved on'
for key in fs.inotify.max_user_instances fs.inotify.max_user_watches vm.max_map_count vm.nr_hugepages; do
	echo "$key $(cat "/proc/sys/$(echo $key | tr . /)")"
done

interface=$(ip -o -4 address show to "$address/32" | awk '{ print $2; exit }')
echo "interface $interface"
ip -o link show | sed 's/^[0-9]*: \([^:@]*\).*/link \1/'
ip -o address show scope global | awk '{ sub("/.*", "", $4); print "address", $4 }'
ip -o -6 address show dev "$interface" scope global |
	awk '!/temporary|deprecated|dadfailed/ { sub("/.*", "", $4); print "address6", $4 }'
cat /etc/modules /etc/modules-load.d/*.conf | sed -n 's/^[[:space:]]*\([A-Za-z0-9_-]\{1,\}\).*/module \1/p'
files /etc/hosts /usr/local/share/ca-certificates/*.crt /usr/local/share/ca-certificates/*/*.crt /etc/pki/ca-trust/source/anchors/*

command=/proc/$(pid_of kubelet)/cmdline
blob kubelet-command <"$command"
blob kubelet-config <"$(tr '\0' '\n' <"$command" | sed -n -e 's/^--config=//p' -e '/^--config$/{n;p;}' | tail -n 1)"
files /etc/default/kubelet /etc/sysconfig/kubelet /etc/kubernetes/manifests/*
blob api-certificate <"$pki/apiserver.crt"
for unit in kubelet containerd; do
	tr '\0' '\n' <"/proc/$(pid_of $unit)/environ" | grep -Ei '^(https?|no|all)_proxy=' | blob $unit-proxy
	files "/etc/systemd/system/$unit.service.d/"*.conf
done

if command -v containerd >/dev/null; then
	containerd --version | awk '{ sub("^v", "", $3); print "containerd", $3 }'
	! grep -qs /usr/local/bin/containerd /var/lib/regent-node/host/record || echo 'containerd-of regent'
	containerd config dump | sed -n "s/^ *sandbox\(_image\)\{0,1\} = ['\"]\(..*\)['\"].*/sandbox \2/p"
	files /etc/containerd/*.toml /etc/containerd/*/*.toml /etc/containerd/certs.d/*/hosts.toml
	for registry in /etc/containerd/certs.d/*; do [ ! -d "$registry" ] || echo "registry ${registry##*/}"; done
fi
exit 0
