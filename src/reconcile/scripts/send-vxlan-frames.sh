#!/bin/sh
# Sends five empty Ethernet frames of the experimental type 0x88b5 into a VXLAN tunnel.
# Usage: send-vxlan-frames.sh ADDRESS PORT ID
set -eu
header=$(printf '\\010\\0\\0\\0\\%03o\\%03o\\%03o\\0' $(($3 >> 16)) $(($3 >> 8 & 255)) $(($3 & 255)))
frame='\377\377\377\377\377\377\002\0\0\0\0\001\210\265'
for _ in 1 2 3 4 5; do
	# sed sends it as one packet.
	# shellcheck disable=SC2016 # Expanded by bash.
	bash -c 'printf "$2%46s" | LC_ALL=C sed -n p >"/dev/udp/$0/$1"' "$1" "$2" "$header$frame"
done
