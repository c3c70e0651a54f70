#!/bin/sh
# Prints haproxy's process information, server states and statistics. $1: its control socket.
for what in 'show info' 'show servers state' 'show stat'; do
    echo "== $what"
    echo "$what" | socat -t5 - "UNIX-CONNECT:$1" || true
done
