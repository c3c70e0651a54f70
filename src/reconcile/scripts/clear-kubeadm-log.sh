#!/bin/sh
# Empties the log of the regent-kubeadm unit, so that no error quotes an earlier run. Takes no arguments.
set -eu
# shellcheck disable=SC2174 # Only the directory itself must be private.
[ -d /var/log/regent ] || mkdir -p -m 700 /var/log/regent
: >/var/log/regent/kubeadm.log
