# A template: backup.rs fills in each @name@, and replaces this paragraph with `#!/bin/sh`.
# The inserted text has numbers and lists, sets `pki` and `id`, and reads `keep`.
# shellcheck disable=SC2034,SC2154,SC2170
# Unquoted values are numbers, or names that regent chooses. `sh -c` expands its own `$1`.
# shellcheck disable=SC2010,SC2016,SC2035,SC2046,SC2086

# Written by regent: `backup` in cluster.yaml.
set -eu
umask 077
cluster=@cluster@
recipient=@recipient@
to=@to@
keep=@keep@
@etcd@
number() { sed -n "s/.*\"$1\":\([0-9]*\).*/\1/p"; }
@inspect@
# A node has this before it is in a cluster, and etcd takes its time after a power cut. The next try is a whole period later.
turns=20
[ "${1:-}" = now ] || until [ -e $pki/healthcheck-client.crt ] && etcd get regent --keys-only --command-timeout 5s >/dev/null 2>&1; do
    [ ! -e $pki/healthcheck-client.crt ] || turns=$((turns - 1))
    [ $turns -gt 0 ] || break
    sleep 15
done
@id@
mkdir -p /run/regent
# It may be another machine's, which is gone.
timeout -s KILL 10 sh -c 'mkdir -p "$1" && ls "$1" >/dev/null' - "$to" || { echo "$to does not answer" >&2; exit 1; }
# Of the nodes that share this directory, the last one to write a scheduled backup goes on, unless it is overdue.
writer=$to/.$cluster.writer
if [ "${1:-}" != now ] && [ -s "$writer" ] && read -r last other <"$writer" && [ "$other" != "$(hostname)" ]; then
    case $last in 0?* | *[!0-9]*) last=0 ;; esac
    since=$(($(date +%s) - last))
    if [ ${since#-} -lt @patience@ ]; then
        echo "$other makes the backups in $to"
        exit 0
    fi
fi
exec 9>/run/regent/backup.lock
flock 9
# What one left here that was cut off. Others may write into the same directory: other clusters, other nodes.
rm -rf /var/lib/regent/.backup.?????? "$to/.$cluster-$id"-????????T??????Z.age."$(hostname)"
# Once it has answered this, a member that was behind has all that was acknowledged before.
etcd get regent --keys-only --command-timeout 30s >/dev/null || {
    echo "etcd has no quorum: what it acknowledged last may be missing on this node" >&2
    exit 1
}
# For a moment there is twice as much as etcd has beside it: a full disk would end it.
needed=$(($(du -sk @data@/member/snap | cut -f 1) * 2 + 262144))
free=$(df -k --output=avail /var/lib/regent | tail -n 1)
if [ $needed -gt $free ]; then
    echo "there is no room for a backup: it takes $((needed / 1024)) MiB for a moment, and $((free / 1024)) MiB are free" >&2
    exit 1
fi
work=$(mktemp -d /var/lib/regent/.backup.XXXXXX)
trap 'rm -rf "$work"' EXIT
trap 'exit 130' HUP INT TERM
cd "$work"
if [ "${1:-}" = now ]; then cat >@record@; elif [ -s @cluster_record@ ]; then sed -n 3p @cluster_record@ >@record@; fi
# The keys first: once a rotation has written every Secret by a new one, the old one goes.
@pack@ >@files_of_kubeadm@
etcd snapshot save @snapshot@ >log 2>&1 || { cat log >&2; exit 1; }
rm -f log
etcdutl snapshot status @snapshot@ -w json >status.json
revision=$(number revision <status.json)
# A backup from the same second has this name already. It must stay, because this one may yet be rejected.
while at=$(date -u +%Y%m%dT%H%M%SZ) && [ -e "$to/$cluster-$id-$at.age" ]; do sleep 1; done
ca=$(sha256sum @ca@ | cut -d ' ' -f 1)
version=$(cluster_version @files_of_kubeadm@)
missing=$(missing_keys @files_of_kubeadm@ @keys@)
[ -n "$version" ] || missing="$missing (the version of Kubernetes)"
[ -n "$revision" ] || missing="$missing (etcd's revision)"
cat >@about@ <<ABOUT
{"version":1,"cluster":"$cluster","node":"$(node_name)","at":"$at","kubernetes":"$version","revision":$revision,"ca":"$ca"@about_layout@}
ABOUT
rm -f status.json
sha256sum * >@sums@
name=$cluster-$id-$at.age
part=$to/.$name.$(hostname)
tar --remove-files -cf backup.tar @about@ @sums@ $(ls | grep -v -e @about@ -e @sums@)
age -r $recipient -o "$part" backup.tar
sync "$part"
if [ -n "$missing" ]; then
    mv "$part" "$to/@rejected@"
    echo "the backup cannot be restored, and is kept as $to/@rejected@; it lacks:$missing" >&2
    exit 1
fi
mv "$part" "$to/$name"
sync "$to"
[ "${1:-}" = now ] || echo "$(date +%s) $(hostname)" >"$writer"
if [ "${2:-}" = check ]; then
    cat backup.tar
else
    @prune@
fi
echo "{\"path\":\"$to/$name\",\"sha256\":\"$(sha256sum "$to/$name" | cut -d ' ' -f 1)\",\"revision\":$revision}"
