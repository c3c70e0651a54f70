#!/bin/sh
# Prints the variables and then the flags of the running etcd that concern unsafe-no-fsync. No arguments.
grep -lsx etcd /proc/[0-9]*/comm | while read -r comm; do
    cat "${comm%comm}environ" "${comm%comm}cmdline" | tr '\0' '\n' | grep -i 'unsafe.no.fsync' || true
done
