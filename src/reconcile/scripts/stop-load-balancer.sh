#!/bin/sh
# Stops a load balancer. Takes no arguments.
# The endpoint's address moves first. haproxy then closes its connections, and clients reconnect to the other one.
set -eu
systemctl stop keepalived
systemctl stop haproxy
