#!/bin/sh
# Imports an archive of images from standard input into containerd.
# Usage: import-copied-images.sh PLATFORM
set -eu
# Since containerd 2.0 an import is five times slower without --local. Before 1.7 there is no such flag.
quick=
! ctr images import --help | grep -q -e --local || quick=--local
# An index may list further platforms, which the archive lacks.
ctr --namespace k8s.io images import $quick --platform "$1" - >/dev/null
