#!/bin/sh
# One step of the test whether a server can hold a virtual IP.
# Usage: try-virtual-ip.sh hold|release VIRTUAL-IP OWN-ADDRESS
#        try-virtual-ip.sh ask VIRTUAL-IP PORT
set -eu
export LC_ALL=C

interface() { ip -o -4 address show to "$1/32" | { read -r _ name _ && echo "$name"; }; }

case $1 in
# The kernel takes the address away if regent is killed.
hold) ip address add "$2/32" dev "$(interface "$3")" valid_lft 10 preferred_lft 10 ;;
release) [ -z "$(ip -o -4 address show to "$2/32")" ] || ip address delete "$2/32" dev "$(interface "$3")" ;;
ask)
	ip neighbour flush to "$2" >/dev/null 2>&1 || true
	# Nothing listens there yet, so a refusal is an answer.
	case $(timeout 2.5 bash -c ": </dev/tcp/$2/$3 && echo accepted" 2>&1) in *accepted* | *refused*) echo reached ;; esac
	ip neighbour flush to "$2" >/dev/null 2>&1 || true
	;;
esac
