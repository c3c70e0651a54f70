# Covers etcd's directory with a read-only overlay whose mount source is SOURCE, and kills etcd.
# shellcheck disable=SC2016,SC2086
mkdir -p ${STATE_DIR}/nothing
grep -q '^${SOURCE} ' /proc/mounts ||
    mount -t overlay -o lowerdir=$REGENT_ETCD_DATA:${STATE_DIR}/nothing ${SOURCE} $REGENT_ETCD_DATA
pkill --signal KILL --exact --ns $$ --nslist net etcd || true
