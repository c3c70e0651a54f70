#!/bin/sh
# Fails unless each file, relative to /etc/kubernetes, exists and is not empty.
# Usage: require-kubeadm-files.sh FILE...
set -eu
cd /etc/kubernetes
for file; do test -s "$file"; done
