#!/bin/sh
# Prints "NAME=NO_PROXY-VALUE" for each matching process that has an HTTPS proxy.
# The proxy's URL is never printed: it may contain a password.
# Usage: list-proxied-processes.sh PROCESS-NAME-PATTERN
set -eu
variable() { for name; do tr '\0' '\n' <"/proc/$pid/environ" | sed -n "s/^$name=//p"; done | grep -m 1 . || true; }
for pid in $(pgrep -x --ns $$ --nslist net "$1"); do
	[ -z "$(variable HTTPS_PROXY https_proxy)" ] || echo "$(cat "/proc/$pid/comm")=$(variable NO_PROXY no_proxy)"
done
