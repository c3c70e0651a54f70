#!/bin/sh
# Prints the name of the newest backup, or the search pattern if there is none. Changes nothing.
# $1: the backup directory. $2: the cluster's name. The caller sets $id, the cluster's ID in backup names.
# Runs without `set -e`. The timeout keeps a dead network mount from making the whole node look unresponsive.
# shellcheck disable=SC2154,SC2016

backup=$(timeout -s KILL 1 sh -c 'for backup in "$1"/"$2"-"$3"-????????T??????Z.age; do :; done; echo "$backup"' - "$1" "$2" "$id")
echo "backup=${backup##*/}"
