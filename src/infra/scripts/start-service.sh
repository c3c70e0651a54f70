#!/bin/sh
# Records this process, and replaces it by a lab service. Arguments: PID_FILE PROGRAM [ARGUMENT...].
#
# /proc is the host's, so the line holds the host's PID. The service writes it, so that it is found even if regent is
# killed during the start.
set -eu
read -r identity </proc/self/stat
printf '%s\n' "$identity" >"$1"
shift
exec "$@"
