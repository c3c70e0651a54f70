# Prints the available MiB as the kubelet counts them. A container's come from its cgroup.
left() {
    cat /proc/meminfo /sys/fs/cgroup/memory.current /sys/fs/cgroup/memory.stat /sys/fs/cgroup/memory/memory.usage_in_bytes \
        /sys/fs/cgroup/memory/memory.stat 2>/dev/null | awk '
        $1 == "MemTotal:" { total = $2 * 1024 }
        $1 == "MemFree:" { used = total - $2 * 1024 }
        NF == 1 { used = $1 }
        /^(total_)?inactive_file / { idle = $2 }
        END { print int((total - used + idle) / 1048576) }'
}
