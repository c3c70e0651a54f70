#!/bin/sh
# Brings the store's compressed parts onto a server, from regent or from another server. The first argument names a function.
set -eu
# Not regent's own directory: it may run on this server too.
home=/var/lib/regent-node
# The port at which other servers fetch a part: firewalls let it through, and no node has it yet.
offered=6443

# Records the server's owner $1 (LAB/NODE), and deletes all parts except those that the other arguments name.
claim() {
	mkdir -p $home
	chmod 700 $home
	echo "$1" >$home/owner
	withdraw
	shift
	for part in "$home"/images/*; do
		case " $* " in *" ${part##*/} "*) ;; *) rm -rf "$part" ;; esac
	done
}

# Prints `yes` if the server has the part $1.
has() { [ ! -e "$home/images/$1" ] || echo yes; }

# Prints how many bytes have arrived of the file with the SHA-256 $1.
begun() { stat -c %s "$home/begun.$1" 2>/dev/null || echo 0; }

# Keeps a file if it has $1 bytes and the SHA-256 $2. It comes on standard input from its byte $3 on, and what was cut off stays for the
# next attempt. Further arguments are a command that runs the reader with another input.
keep() {
	bytes=$1 sum=$2 from=$3 begun=$home/begun.$2
	shift 3
	# An earlier receiver may still write, but only the same bytes to the same places.
	"$@" dd of="$begun" bs=1M iflag=count_bytes,fullblock count=$((bytes - from)) oflag=seek_bytes seek="$from" conv=notrunc status=none ||
		{ rm -f "$begun"; return 1; }
	[ "$(begun "$sum")" = "$bytes" ] || { echo 'the image was cut off' >&2; return 1; }
	[ "$(sha256sum <"$begun")" = "$sum  -" ] || { rm "$begun"; echo 'what has come is not that image' >&2; return 1; }
	mv "$begun" $home/packed
}

# Makes the kept file the part $1. It can still be offered.
open() { mkdir -p $home/images && ln -f $home/packed "$home/images/$1"; }

# The same, where no other server needs the file.
use_up() { open "$1" && rm $home/packed; }

# Whether a server offers a part at the address $1.
is_offered() { timeout 3 bash -c ": </dev/tcp/$1/$offered" 2>/dev/null; }

# Offers the kept file at the address $1: it is no secret. A server that cannot fetch it gets its own upload.
offer() {
	systemd-run --quiet --collect --unit regent-offer --property RuntimeMaxSec=30min --property StandardError=null \
		systemd-socket-activate --accept --inetd --listen "$1:$offered" cat $home/packed || return 0
	for _ in 1 2 3 4 5 6 7 8 9 10; do
		if is_offered "$1"; then break; else sleep 0.1; fi
	done
}

# Usage: fetch BYTES SHA-256 ADDRESS PART
fetch() {
	is_offered "$3" || { echo "nobody answers at $3 port $offered" >&2; return 1; }
	keep "$1" "$2" 0 timeout 600 bash -c "exec \"\$@\" </dev/tcp/$3/$offered" bash
	use_up "$4"
}

withdraw() {
	systemctl stop regent-offer.service 2>/dev/null || true
	rm -f $home/packed
}

"$@"
