# Takes every free block, including root's reserve. The file is unlinked, so its blocks are freed when the last process
# that has it open ends, at the latest at a reboot. FIND_DATA sets `data` to a directory on the disk.
# shellcheck disable=SC2086
cat >${STATE_DIR}/fill <<'fill'
    ${FIND_DATA}
    exec 3>>$data/.regent-ballast
    rm $data/.regent-ballast
    size=$(($(stat --file-system --format '%f * %S' $data)))
    at=0
    while [ $size -ge 4096 ]; do
        if fallocate --offset $at --length $size /proc/self/fd/3 2>/dev/null; then at=$((at + size)); else size=$((size / 2)); fi
    done
    dd if=/dev/zero bs=4096 >&3 2>/dev/null
    sleep infinity &
fill
systemctl stop regent-ballast.service 2>/dev/null || true
systemd-run --quiet --collect --unit regent-ballast --setenv REGENT_ETCD_DATA=$REGENT_ETCD_DATA --service-type forking /bin/sh ${STATE_DIR}/fill
