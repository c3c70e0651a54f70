#!/bin/sh
# Serves one SSH connection on standard input and output, with the accounts in directory $1. Needs mount and UTS namespaces of its own.
set -eu
directory=$1
# Keeps sudo from looking the host name up in DNS.
hostname localhost
mount --bind "$directory/passwd" /etc/passwd
mount -t tmpfs -o mode=755 tmpfs /run
mkdir /run/sshd
[ ! -e /etc/sudoers ] || mount --bind "$directory/sudoers" /etc/sudoers
exec /usr/sbin/sshd -i -f "$directory/sshd_config"
