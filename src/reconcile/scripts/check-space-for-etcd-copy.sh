#!/bin/sh
# Removes the previous copy of etcd's data, and fails unless a new copy would leave 1 GiB free. Takes no arguments.
set -eu
rm -rf /var/lib/regent/etcd-before-upgrade
mkdir -p /var/lib/regent
needed=$(du -sk "$REGENT_ETCD_DATA/." | cut -f 1)
free=$(df -k --output=avail /var/lib/regent | tail -n 1)
# shellcheck disable=SC2086 # Word splitting strips the padding of df.
if [ $((needed + 1048576)) -gt $free ]; then
	echo "there is no room for a copy of etcd's data in /var/lib/regent: it needs $((needed / 1024)) MiB plus 1024 MiB in reserve, and $((free / 1024)) MiB are free" >&2
	exit 1
fi
