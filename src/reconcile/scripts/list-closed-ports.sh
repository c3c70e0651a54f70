#!/bin/sh
# Prints each HOST/PORT that does not accept a connection in two tries. Changes nothing.
# Usage: list-closed-ports.sh HOST/PORT...
# Needs host/proxy.sh.
#
# Prints nothing if it cannot tell: without bash, or on a server with an HTTP proxy, which containerd would use.
set +e
command -v bash >/dev/null || exit 0
! server_proxy | has_proxy || exit 0
# shellcheck disable=SC2016 # The inner shell expands its argument.
connects() { timeout 3 bash -c ': <"/dev/tcp/$1"' bash "$1" 2>/dev/null; }
for place; do
	{ connects "$place" || connects "$place" || printf '%s\n' "$place"; } &
done
wait
