#!/bin/sh
# Fragment: moves etcd data that has no write-ahead log to /var/lib/regent.
#
# While "kubeadm reset" removes a member, etcd may start once more and leave a database without a log. "kubeadm join"
# then refuses the non-empty directory. etcd cannot start from such data, but it may be all that remains of a damaged
# member, so it is kept.
member=$REGENT_ETCD_DATA/member
if [ -e "$member" ] && ! ls "$member"/wal/*.wal >/dev/null 2>&1; then
	mkdir -p /var/lib/regent
	mv "$member" "$(mktemp -d "/var/lib/regent/etcd-without-log-$(date -u -Idate)-XXXXXX")"
fi
