# Sets the clock from the boot time that jump-clock.sh has saved.
# shellcheck disable=SC2086
[ ! -f ${STATE_DIR}/clock ] ||
    date --set="@$(awk -v boot="$(cat ${STATE_DIR}/clock)" '{ printf "%.3f", boot + $1 }' /proc/uptime)" >/dev/null
