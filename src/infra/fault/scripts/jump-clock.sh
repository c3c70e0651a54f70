# Moves the clock by OFFSET seconds. Saves the boot time first. With the uptime, that gives the right time whatever sets
# the clock meanwhile.
# shellcheck disable=SC2086
[ -f ${STATE_DIR}/clock ] || awk -v now="$(date +%s.%N)" '{ printf "%.3f\n", now - $1 }' /proc/uptime >${STATE_DIR}/clock
date --set="${OFFSET} seconds" >/dev/null
