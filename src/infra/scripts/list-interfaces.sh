#!/bin/sh
# Prints "NAME ADDRESS/PREFIX" for each global IPv4 address. The interface of the default route comes first, because
# kubeadm would choose it. No arguments.
out=$(ip -o -4 route show default | sed -n '1s/.* dev \([^ ]*\).*/\1/p')
ip -o -4 address show scope global up | awk -v "out=$out" '$2 == out { print $2, $4; next } { rest = rest $2 " " $4 "\n" } END { printf "%s", rest }'
