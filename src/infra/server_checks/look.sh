# What a machine has, one `key=value` a line. Reads, writes one small file that it removes, and listens for a minute at most.
export LC_ALL=C
# A clock that is ahead shows at the end of the look, one that is behind at its beginning.
trap 'rm -f "${file:-}"; wait; echo "end=$(date +%s.%N)"' EXIT
echo "begin=$(date +%s.%N)"
# What an earlier look may have left for others to try.
systemctl stop regent-preflight.service 2>/dev/null
echo "name=$(uname -n)"
(. /etc/os-release && echo "system=$ID $VERSION_ID")
echo "architecture=$(uname -m)"
echo "machine=$(cat /etc/machine-id 2>/dev/null)"
echo "product=$(cat /sys/class/dmi/id/product_uuid 2>/dev/null)"
echo "processors=$(nproc)"
sed -n 's/^MemTotal: *\([0-9]*\) kB/memory=\1/p' /proc/meminfo
sed -n '2,$s/ .*//p' /proc/swaps | sed 's/^/swap=/'
echo "cgroup=$(stat --file-system --format=%T /sys/fs/cgroup)"
echo "uptime=$(cut -d . -f 1 /proc/uptime)"
[ ! -e /run/reboot-required ] || echo outdated=yes
# No packet is sent; an address for documentation is reached by the default route.
route=$(ip -o -4 route get 192.0.2.1 2>/dev/null | sed -n 's/.* dev \([^ ]*\) .*src \([^ ]*\).*/\1 \2/p')
if [ -z "$route" ]; then
    echo route=missing
    # Docker's address may stand first, and is the same on every machine. In `SSH_CONNECTION` who came is followed by what was logged in to.
    server=${SSH_CONNECTION#* * }
    route=$(ip -o -4 address show scope global | awk -v "server=${server%% *}" '
        { sub("/.*", "", $4) } NR == 1 || $4 == server { route = $2 " " $4 } END { print route }')
fi
# The address that its peers will know it by, where that is settled, may be in another network, or none of its own.
if [ -n "${own:-}" ]; then
    link=$(ip -o -4 address show to "$own/32" | awk '{ print $2; exit }')
    [ -n "$link" ] || echo own=missing
    route="${link:-${route% *}} $own"
fi
address=${route#* }
echo "address=$address"
echo "mtu=$(cat /sys/class/net/"${route% *}"/mtu 2>/dev/null || echo 1500)"
ip -o -4 address show to "$address/32" 2>/dev/null | awk '{ print "interface=" $2, $4 }'
grep -qw overlay /proc/filesystems || modprobe --dry-run --quiet overlay || echo module=overlay
[ -d /proc/sys/net/bridge ] || modprobe --dry-run --quiet br_netfilter || echo module=br_netfilter
echo "forward=$(cat /proc/sys/net/ipv4/ip_forward)"
# Docker and some firewalls have it so, the latter maybe in a table of their own. What they do to IPv6 is of no importance to pods.
! { iptables -S FORWARD; nft list chains ip; nft list chains inet; } 2>/dev/null |
    grep -q -e '^-P FORWARD DROP$' -e 'hook forward .*policy drop' || echo drops=yes
# From 1.1.2 on, nft describes a set's `type` in a way that crashes older versions.
! { echo 'nftables v1.1.2'; nft --version; } 2>/dev/null | sort --version-sort --check=quiet ||
    nft --terse list ruleset 2>/dev/null | awk '$1 == "type" && set { print "set=" set } { set = $1 ~ /^(set|map)$/ ? $2 : "" }'
# What passes a bridge meets that firewall as soon as a node has it so, as pods need it.
grep -qsx 1 /proc/sys/net/bridge/bridge-nf-call-iptables ||
    ip -o link show type bridge_slave | sed -n 's/.* master \([^ ]*\).*/unfiltered=\1/p' | sort | uniq --repeated
ip -o link show master cni0 2>/dev/null | sed 's/^[0-9]*: \([^:@]*\).*/container=\1/'
containerd --version 2>/dev/null | awk '{ sub("^v", "", $3); print "containerd=" $3 }'
! grep -qs '^ *disabled_plugins.*cri' /etc/containerd/config.toml || echo cri=off
resolvers=$(sed -n 's/^nameserver *//p' /run/systemd/resolve/resolv.conf 2>/dev/null)
resolvers=${resolvers:-$(sed -n 's/^nameserver *//p' /etc/resolv.conf)}
echo "$resolvers" | grep -qv -e '^127\.' -e '^::1$' || echo "resolver="$resolvers
# A node of regent's comes with its images.
[ "${pulls:-true}" = false ] || (timeout 3 getent ahostsv4 registry.k8s.io >/dev/null || echo names=missing) &
for path in /etc/kubernetes/kubelet.conf /etc/kubernetes/manifests/kube-apiserver.yaml ${etcd_data:-/var/lib/etcd}/member; do
    [ ! -e $path ] || echo "kubernetes=$path"
done
listening() { ss --no-header --listening --tcp --numeric; }
listens() { case $sockets in *":$1 "*) ;; *) false ;; esac; }
sockets=$(listening)
set --
for port in ${api_port:-6443} 2379 2380 10250 10257 10259; do
    if listens $port; then echo "port=$port"; else set -- "$@" "--listen=$address:$port"; fi
done
# Others are to try these: whoever is refused where somebody listens is refused by a firewall. Who comes is told something: through a jump
# host that is the only difference to a firewall that says nothing.
[ $# = 0 ] || systemd-run --quiet --collect --unit=regent-preflight --property=RuntimeMaxSec=60 --property=StandardError=null \
    systemd-socket-activate --accept --inetd "$@" echo 2>/dev/null
df --portability --block-size=1M /var/lib | awk 'NR == 2 { print "free=" $4 }'
# As much as etcd writes for a small object, a hundred times or for ten seconds, each time until the disk has it.
if [ "${etcd:-true}" = true ] && file=$(mktemp /var/lib/.regent-preflight.XXXXXX); then
    IFS=. read -r begun _ </proc/uptime
    for _ in $(seq 100); do
        dd if=/dev/zero of="$file" bs=2300 count=1 conv=notrunc,fdatasync 2>&1
        IFS=. read -r now _ </proc/uptime
        [ $((now - begun)) -lt 10 ] || break
    done | sed -n 's/.*, \([0-9.e-]*\) s, .*/\1/p' | sort --general-numeric-sort | head -n 99 | sed -n 's/^/sync=/;$p'
fi
# Where no disk was timed the listener has only just been started.
turns=40
for socket; do
    until listens "${socket##*:}" || [ $((turns -= 1)) -le 0 ]; do
        sleep 0.025
        sockets=$(listening)
    done
    ! listens "${socket##*:}" || echo "open=$address ${socket##*:}"
done
