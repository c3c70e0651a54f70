#!/bin/sh
# Stops a load balancer.
# Usage: stop-load-balancer.sh KEEPALIVED-UNIT HAPROXY-UNIT
# The endpoint's address moves first. haproxy then closes its connections, and clients reconnect to the other one.
set -eu
systemctl stop "$1"
systemctl stop "$2"
