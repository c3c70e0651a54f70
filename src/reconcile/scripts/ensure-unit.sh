#!/bin/sh
# Enables and starts a unit, or reloads it if its files have changed. systemd has read the unit's file.
# Usage: ensure-unit.sh UNIT-FILE OTHER-FILE...
# Needs services-are-current.sh.
set -eu
ensure "${1##*/}" "$@"
