#!/bin/sh
# Prints, as key=value lines, whether this load balancer holds the endpoint's address, the CA that haproxy trusts, and
# haproxy's statistics of frontends and servers. Changes nothing. Runs without `set -e`.
# $1: the endpoint's address. $2: haproxy's CA file. $3: haproxy's admin socket. $4, $5: the units of haproxy and
# keepalived. The caller defines the function `runs`.

[ -n "$(ip -o -4 address show to "$1")" ] && echo endpoint=yes
runs "$4" "$5" && echo "balancing=$(tr '\n' , <"$2")"
statistics=$(socat -t2 - "UNIX-CONNECT:$3" 2>/dev/null <<END
show stat -1 5 -1
END
)
IFS='
'
for line in $statistics; do echo "servers=$line"; done
