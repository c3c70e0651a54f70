#!/bin/sh
# Checks that this server reaches its peers, and prints one line for each failure.
# Arguments: MTU "PORT..." ADDRESS...
mtu=$1 ports=$2
shift 2
export LC_ALL=C
# Until the first answer.
asks() { ping -c 1 -i 0.3 -w 2 "$@" >/dev/null 2>&1; }
for peer; do
    # Where small ones get no answer nobody is to be asked that way.
    (if ! asks "$peer"; then echo "unpinged=$peer"; elif ! asks -M "do" -s $((mtu - 28)) "$peer"; then echo "packet=$peer"; fi) &
    for port in $ports; do
        # A port that nobody has refuses at once, and so do some firewalls; others say nothing.
        (
            said=$(timeout 2 bash -c "exec 3<>/dev/tcp/$peer/$port" 2>&1) && exit
            case $said in *refused*) echo "refused=$peer $port" ;; *) echo "dropped=$peer $port" ;; esac
        ) &
    done
done
wait
