#!/bin/sh
# Records, as a marker's modification time, since when the API server signs tokens with the current keys.
# Arguments: the marker, the key file, the API server's start in Unix time as whole seconds, the same with a fraction.
#
# A valid marker is kept, so that a later restart of the API server does not restart the wait.
marker=$1 keys=$2 started_second=$3 started=$4

mkdir -p /var/lib/regent
# shellcheck disable=SC2015,SC3013 # The marker is set if any test fails. dash and bash both have -nt.
[ -e "$marker" ] && [ "$marker" -nt "$keys" ] && [ "$(stat -c %Y "$marker")" -le "$started_second" ] ||
	touch -d "@$started" "$marker"
