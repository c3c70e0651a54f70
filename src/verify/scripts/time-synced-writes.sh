#!/bin/sh
# Prints how many milliseconds five synced writes take in etcd's data directory. No arguments.
begun=$(date +%s%N)
dd if=/dev/zero of="$REGENT_ETCD_DATA/.regent-probe" bs=4k count=5 oflag=dsync 2>/dev/null
rm -f "$REGENT_ETCD_DATA/.regent-probe"
echo $((($(date +%s%N) - begun) / 1000000))
