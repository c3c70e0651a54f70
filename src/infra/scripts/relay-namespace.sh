#!/bin/sh
# Runs in a new network namespace: adds addresses to its loopback interface, prints "ready", and keeps the namespace
# alive until standard input closes. Arguments: ADDRESS...
ip link set lo up
for address; do echo "address add $address/32 dev lo"; done | ip -batch -
echo ready
read -r _ || true
