#!/bin/sh
# Copies a stopped member's data before an upgrade. /var/lib/etcd may be a link to another disk. Takes no arguments.
set -eu
cp -a /var/lib/etcd/. /var/lib/regent/etcd-before-upgrade
sync -f /var/lib/regent
