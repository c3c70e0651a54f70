#!/bin/sh
# Prints the size and name of each encrypted file in the backup directory. Changes nothing.
# Usage: list-backups.sh DIRECTORY
set -eu
[ ! -d "$1" ] || find "$1/" -maxdepth 1 -type f -name '*.age' -printf '%s %f\n'
