#!/bin/sh
# Becomes slirp4netns, with descriptor 3 as a copy of standard output. Runs in a mount namespace of its own.
# Usage: start-egress.sh PROGRAM ARGUMENT...
#
# Its sandbox keeps only /etc and /run, and on WSL2 resolv.conf is a link to another place. The whole directory is mounted,
# so that a new version of the file is seen.
set -eu
file=$(readlink -e /etc/resolv.conf) || true
case $file in
"" | /etc/* | /run/*) ;;
*)
	mount -t tmpfs -o mode=755 tmpfs /etc
	mkdir /etc/resolver
	mount --rbind -o ro "${file%/*}/" /etc/resolver
	ln -s "resolver/${file##*/}" /etc/resolv.conf
	;;
esac
exec "$@" 3>&1
