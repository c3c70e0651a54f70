# Starts a systemd timer that runs the commands REVERT after LIMIT.
# shellcheck disable=SC2086
cat >${STATE_DIR}/revert <<'revert'
    ${REVERT}
revert
systemctl stop regent-revert.timer 2>/dev/null || true
systemd-run --quiet --collect --unit regent-revert --setenv PATH="$PATH" --on-active ${LIMIT} --timer-property AccuracySec=1s /bin/sh ${STATE_DIR}/revert
