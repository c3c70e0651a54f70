#!/bin/sh
# Gives a simulated host the user `ada`, who may use sudo, and an empty image cache. Runs in its mount namespace.
#   add-user.sh SCRATCH HOME STORE PROGRAM...
# The programs appear in /usr/local/bin.
set -eu
scratch=$1 home=$2 store=$3
shift 3

cp /etc/passwd /etc/group "$scratch"
echo "ada:*:4711:4711::$home:/bin/sh" >>"$scratch/passwd"
echo "ada:*:4711:" >>"$scratch/group"
mount --bind "$scratch/passwd" /etc/passwd
mount --bind "$scratch/group" /etc/group
chown -R ada:ada "$home"

mount -t tmpfs -o mode=755 sudoers /etc/sudoers.d
printf '%s\n' 'Defaults !fqdn, env_keep += "REGENT_*"' 'ada ALL = NOPASSWD: ALL' >/etc/sudoers.d/ada
chmod 440 /etc/sudoers.d/ada

mount -t tmpfs -o mode=755 programs /usr/local/bin
for program; do
	: >"/usr/local/bin/${program##*/}"
	mount --bind "$program" "/usr/local/bin/${program##*/}"
done

mount --mkdir=0700 -t tmpfs -o mode=0700 images "$store/.images"
