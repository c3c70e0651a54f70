# Adds the queueing discipline QUEUE to the interface `link`. Its fourth band delays packets by DELAY milliseconds.
# shellcheck disable=SC2086,SC2154
tc qdisc delete dev "$link" root handle ${QUEUE} 2>/dev/null || true
# On deletion the kernel restores only its default discipline (handle 0), so any other must not be replaced.
tc qdisc show dev "$link" | grep -q ' 0: root' || { echo "somebody has set up a queue for $link" >&2; exit 1; }
tc qdisc add dev "$link" root handle ${QUEUE} prio bands 4
tc qdisc add dev "$link" parent ${QUEUE}4 netem delay ${DELAY}ms limit 100000
