#!/bin/sh
# Goes from an empty store to a verdict on a host without Go and mmdebstrap, and prints the seconds that passed.
#   first_verdict.sh REGENT MIRROR [BUNDLE]
# Runs in a mount namespace of its own, in a directory with cluster.yaml. With a bundle it also needs a network namespace
# of its own; without one, the file must name a cache.
set -eu
regent=$1 mirror=$2 bundle=${3:-}
export REGENT_STORE="$PWD/store" REGENT_STATE="$PWD/state" REGENT_SOURCE=auto
[ ! -e "$REGENT_STORE" ]

# Should regent try to download something, it must ask a server of the test's own that does not have it.
export REGENT_KUBERNETES_MIRROR="$mirror" REGENT_GITHUB_MIRROR="$mirror" REGENT_REGISTRY_MIRROR="$mirror"
export REGENT_DEBIAN_MIRRORS="$mirror" GOPROXY=off

# regent also searches the standard directories, so a shorter PATH would not hide these.
for program in go mmdebstrap; do
	for directory in $(echo "$PATH" | tr : ' ') /usr/local/go/bin /usr/local/bin /usr/bin; do
		[ ! -f "$directory/$program" ] || mount --bind /dev/null "$directory/$program"
	done
done

begun=$(date +%s)
lap() { echo "lap $1 $(($(date +%s) - begun))"; }
trap '"$regent" down >&2' EXIT
if [ -n "$bundle" ]; then
	"$regent" store import "$bundle" >&2
	lap import
fi
"$regent" up >&2
lap up
# VERIFY may hold more arguments. A verdict other than a pass has the exit code 1.
# shellcheck disable=SC2086
"$regent" verify ${VERIFY:-} >&2 || [ $? = 1 ]
lap verdict
"$regent" doctor --json >doctor.json
"$regent" store verify >&2
