#!/bin/sh
# Runs an SSH server for one connection on standard input and output. The host key and the authorized key come first on that input, and are
# kept in /run. Arguments: a name for the keys' directory, and the lengths of the two keys in bytes.
umask 077
keys=/run/regent/ssh-$1
mkdir -p "$keys" /run/sshd
new=$(mktemp -d "$keys/XXXXXX")
head -c "$2" >"$new/host"
head -c "$3" >"$new/authorized"
mv -f "$new/host" "$new/authorized" "$keys"
set -- /usr/sbin/sshd -i -f /dev/null -h "$keys/host" -o "AuthorizedKeysFile=$keys/authorized" -o StrictModes=no -o PermitRootLogin=yes \
	-o UsePAM=yes -o UseDNS=no -o PidFile=none
if ! grep -Eq '^root:.*/(nologin|false)$' /etc/passwd; then
	rmdir "$new"
	exec "$@"
fi

# Root has no shell and is reached through sudo. sshd needs one, so it sees its own /etc/passwd, and commands return to the server's mounts.
sed '/^root:/s|[^:]*$|/bin/sh|' /etc/passwd >"$new/passwd"
chmod 644 "$new/passwd"
# shellcheck disable=SC2016 # The inner shells expand these variables.
unshare --mount --propagation slave sh -ec 'mount --bind "$0/passwd" /etc/passwd; nsenter --target $PPID --mount rm -r "$0"; exec "$@"' "$new" "$@" \
	-o "ForceCommand=exec nsenter --target $$ --mount"' /bin/sh -c "cd; ${SSH_ORIGINAL_COMMAND:-exec sh -l}"'
# Keeps a shell from replacing itself with its last command: this process holds the server's mount namespace.
exit
