#!/bin/sh
# Copies a stopped member's data before an upgrade. Its directory may be a link to another disk. Takes no arguments.
set -eu
cp -a "$REGENT_ETCD_DATA/." /var/lib/regent/etcd-before-upgrade
sync -f /var/lib/regent
