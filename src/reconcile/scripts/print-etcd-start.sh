#!/bin/sh
# Prints how the latest start of the node's etcd went: the log line with which it exited, or `campaigning` if it has loaded
# its data and asks for votes. Prints nothing while it starts. Takes no arguments, and changes nothing.
set -eu
# systemd creates this link when it starts kubelet. An older log may be about other data.
started=/run/systemd/units/invocation:kubelet.service
log=$(find /var/log/pods/kube-system_etcd-*/etcd -name '*.log' -newer $started -printf '%T@ %p\n' 2>/dev/null |
	sort -n | sed -n '$s/^[^ ]* //p')
[ -n "$log" ] || exit 0
# The runtime puts a time, a stream and a tag before each line.
grep -m 1 -E '^[^ ]+ stderr F (panic: |fatal error: |\{"level":"(panic|fatal)")' "$log" | cut -d ' ' -f 4- | grep . ||
	! grep -q 'is starting a new election' "$log" || echo campaigning
