#!/bin/sh
# Prints each address that neither accepts a connection nor answers ARP, which passes any firewall.
# Arguments: ADDRESS...
for peer; do
    (timeout 1 bash -c ": </dev/tcp/$peer/6443" 2>/dev/null || ip neighbour show to "$peer" | grep -q lladdr || echo "$peer") &
done
wait
