#!/bin/sh
# Prints the MiB that are free below /var/lib, and then the MiB of etcd's data. Changes nothing, and takes no arguments.
set -eu
df --block-size=1M --output=avail /var/lib | tail -n 1
du -sm "$REGENT_ETCD_DATA/." 2>/dev/null | cut -f 1
