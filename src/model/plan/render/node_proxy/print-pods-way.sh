#!/bin/sh
# Prints "proxy" if the node's pods use its proxy, or would if it had one: they are on the bridge cni0, and no
# NetworkPolicy controller reads their packets from a queue.
if [ -d /sys/class/net/cni0 ] && ! read -r _ 2>/dev/null </proc/net/netfilter/nfnetlink_queue; then echo proxy; else echo direct; fi
