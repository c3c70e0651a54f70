#!/bin/sh
# Records the fingerprint of the files that the node was configured with. A truncated record matches no plan.
# Usage: record-node-fingerprint.sh FINGERPRINT
set -eu
[ -d /var/lib/regent ] || mkdir -p /var/lib/regent
echo "$1" >/var/lib/regent/configured
sync /var/lib/regent/configured
