#!/bin/sh
# Creates an empty certificate directory with links to the cluster's CA.
# Usage: prepare-staging-pki.sh DIRECTORY
set -eu
rm -rf "$1"
# shellcheck disable=SC2174 # Only the directory itself must be private.
mkdir -m 700 -p "$1"
ln -s "$REGENT_PKI/ca.crt" "$REGENT_PKI/ca.key" "$1"
