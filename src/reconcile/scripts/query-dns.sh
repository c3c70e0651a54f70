#!/bin/sh
# Asks a DNS server for a name's IPv4 address, over UDP as pods do. Prints the problem, or nothing if it got an address.
# Usage: query-dns.sh ADDRESS PORT NAME
# Servers may have no DNS client, and bash can open a socket.
set -eu

# ID 1, recursion desired, one question.
query='\000\001\001\000\000\001\000\000\000\000\000\000'
for label in $(printf %s "$3" | tr -cs 'A-Za-z0-9-' ' '); do
	query=$query$(printf '\\%03o%s' ${#label} "$label")
done
query=$query'\000\000\001\000\001'

# sed sends the query as one packet. bash and the Rust coreutils would end a packet at each byte 10, the length of
# `kubernetes`. od prints the header of the answer.
# shellcheck disable=SC2016 # Expanded by bash.
ask='exec 3<>"/dev/udp/$0/$1" && printf "$2" | LC_ALL=C sed -n p >&3 && od -An -tu1 -N8 <&3'
for _ in 1 2; do
	header=$(timeout 2 bash -c "$ask" "$1" "$2" "$query" 2>/dev/null) && break
done
# shellcheck disable=SC2086 # One word per byte.
set -- $header
if [ $# -lt 8 ]; then
	echo 'no answer'
elif [ $(($4 % 16)) = 3 ]; then
	echo 'no such name (NXDOMAIN)'
elif [ $(($4 % 16)) != 0 ]; then
	echo "DNS response code $(($4 % 16))"
elif [ $(($7 + $8)) = 0 ]; then
	echo 'no address in the answer'
fi
