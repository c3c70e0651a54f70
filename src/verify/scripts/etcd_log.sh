#!/bin/sh
# Prints the last 2000 lines of etcd's log, without the lines about slow requests. No arguments.
# A member that is catching up logs three lines for each delayed request, hundreds per second, which hide the cause.
for log in /var/log/pods/kube-system_etcd-*/*/*.log; do
    [ -f "$log" ] || continue
    echo "== $log"
    grep -vE '"msg":"(trace|apply request took too long|request stats)' "$log" | tail -n 2000 || true
done
