#!/bin/sh
# Prints the size of each file on a line of its own, and then the contents of all files.
# Usage: read-files-with-sizes.sh FILE...
set -eu
stat -L -c %s -- "$@"
cat -- "$@"
