#!/bin/sh
# Prints haproxy's process information, server states and statistics. No arguments.
for what in 'show info' 'show servers state' 'show stat'; do
    echo "== $what"
    echo "$what" | socat -t5 - UNIX-CONNECT:/run/haproxy/admin.sock || true
done
