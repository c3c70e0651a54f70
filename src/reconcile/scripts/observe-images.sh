#!/bin/sh
# Prints the loaded image archives and containerd's images as key=value lines. Changes nothing.
# $1: the timeout for connecting to containerd, such as 2000ms. Runs without `set -e`.

for mark in /var/lib/regent/images/*; do [ -e "$mark" ] && echo "archive=${mark##*/}"; done
for name in $(ctr --connect-timeout "$1" --namespace k8s.io images list --quiet 2>/dev/null); do echo "image=$name"; done
