#!/bin/sh
# Sends SIGKILL to a process, and fails if it is still alive after about 10 s. Arguments: PID START_TIME.
#
# Only builtins run before the signal, so that it is sent at once. In /proc/PID/stat, field 3 is the state, 20 the
# number of threads and 22 the start time. State Z is a dead process, or one whose first thread exited while others
# still run the guest.
pid=$1 started=$2
lives() {
    # shellcheck disable=SC2086 # Splits the fields.
    read -r stat <"/proc/$pid/stat" && set -- ${stat##*) } && [ "${20}" = "$started" ] &&
        { [ "$1" != Z ] || [ "${18}" -gt 1 ]; }
}
lives && kill -9 "$pid"
n=0
while lives; do
    [ $n -lt 500 ] || exit 1
    n=$((n + 1))
    sleep 0.02
done
exit 0
