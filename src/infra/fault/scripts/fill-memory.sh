# Fills a tmpfs with the node's free memory. Follows memory-left.sh.
# shellcheck disable=SC2086
mkdir -p ${STATE_DIR}/memory
umount ${STATE_DIR}/memory 2>/dev/null || true
# 64 MiB stay free. The kubelet reports pressure below 100, and regent must still be able to log in.
size=$(($(left) - 64))
[ $size -gt 0 ] || size=1
mount -t tmpfs -o size=${size}m regent-memory ${STATE_DIR}/memory
dd if=/dev/zero of=${STATE_DIR}/memory/taken bs=1M 2>/dev/null || true
