#!/bin/sh
# Prints the last 300 lines of each pod log in kube-system and in regent's own namespaces.
# Logs of other pods belong to their users and are not collected. No arguments.
for log in /var/log/pods/kube-system_*/*/*.log /var/log/pods/regent-verify-*/*/*.log; do
    [ -f "$log" ] || continue
    echo "== $log"
    tail -n 300 "$log"
done
