# Prints `scarce` unless the host has twice the container's free memory. Follows memory-left.sh.
# shellcheck disable=SC2086
machine=$(awk '/^nr_(free_pages|(in)?active_file) / { pages += $2 } END { print int(pages / 256) }' /proc/vmstat)
[ $machine -gt $((2 * $(left))) ] || echo scarce
