#!/bin/sh
# Unpacks the archive on standard input into /opt/regent, and then creates a file that says so.
# Usage: unpack-tools.sh MARK
set -eu
umask 022
mkdir -p /opt/regent
tar -C /opt/regent --no-same-owner --no-same-permissions --no-overwrite-dir --exclude .whole -xzf -
! command -v restorecon >/dev/null || restorecon -RF /opt/regent
sync -f /opt/regent
: >"$1"
