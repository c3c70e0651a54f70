#!/bin/sh
# Prints the last 500 lines of each log that regent keeps on the node. No arguments.
for log in /var/log/regent/*.log; do
    [ -f "$log" ] || continue
    echo "== $log"
    tail -n 500 "$log"
done
