#!/bin/sh
# Runs a command line as the user `ada`, whose only SSH key is in her agent. Runs in a mount namespace of its own, in
# which root has an empty state directory but for the cluster `roots`.
#   as-user.sh HOME REGENT user|sudo LINE [NAME=VALUE...] <KEY
# With `sudo`, the line runs as root, in the environment that her sudo would give it.
set -eu
home=$1 regent=$2 mode=$3 line=$4
shift 4

mount -t tmpfs -o mode=755 programs /usr/local/bin
: >/usr/local/bin/regent
mount --bind "$regent" /usr/local/bin/regent
mount -t tmpfs -o mode=755 state /var/lib/regent
mkdir -p /var/lib/regent/labs/roots

accounts=/var/lib/regent/accounts
mkdir $accounts
{ cat /etc/passwd && echo "ada:*:4711:4711::$home:/bin/sh"; } >$accounts/passwd
{ cat /etc/group && echo 'ada:*:4711:'; } >$accounts/group
mount --bind $accounts/passwd /etc/passwd
mount --bind $accounts/group /etc/group
[ "$(stat -c %u "$home")" = 4711 ] || chown -R ada:ada "$home"

cd "$home"
set -- env -i PATH=/usr/local/bin:/usr/bin:/bin "$@"
[ "$mode" = user ] || exec "$@" SUDO_UID=4711 sh -euc "$line"
exec setpriv --reuid=ada --regid=ada --clear-groups "$@" HOME="$home" ssh-agent sh -euc "ssh-add -q -; $line"
