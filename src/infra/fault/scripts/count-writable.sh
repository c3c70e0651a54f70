# Counts the mount namespaces in which a write succeeds: the node's own, and that of etcd's pod.
# shellcheck disable=SC2086
for root in '' $(pgrep --exact --ns $$ --nslist net etcd | sed 's|.*|/proc/&/root|'); do
    file=$root$REGENT_ETCD_DATA/.regent-probe
    ! touch $file 2>/dev/null || { rm -f $file; echo $root; }
done | wc -l
