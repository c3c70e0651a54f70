#!/bin/sh
# Prints the log of the probe pod on this node, or nothing if there is none yet.
#   $1  the pod's log directory without its random suffix: /var/log/pods/NAMESPACE_NAME
#   $2  last: the last 60 lines; next: the lines written in the next 2 s; all: everything
part=$2
# The kubelet rotates a log after 10 MB, about an hour, and compresses the older files.
set -- "$1"-*/*/*.log*
[ -e "$1" ] || exit 0
case $part in
last) tail -n 60 "$@" ;;
next) timeout 2 tail -q -s 0.2 -n 0 -f "$@" || true ;;
all) zcat -f "$@" ;;
esac
