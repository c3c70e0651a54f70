#!/bin/sh
# Renews kubeadm's certificates on a node, and keeps what kubeadm itself drops.
# Usage: certificates.sh renew KUBEADM-CONFIG all|NAME
#        certificates.sh attach CERTIFICATE
# With an empty KUBEADM-CONFIG, kubeadm reads its configuration from the cluster.
set -eu
umask 077
kubernetes=/etc/kubernetes
root=/root/.kube/config
# The admin kubeconfigs from before a renewal. They stay until root's copy is updated, so that an interrupted renewal can catch up.
saved=/var/lib/regent/renewing

# Appends the CA's cross certificates to a server certificate that has no chain.
attach() {
    cross=$REGENT_PKI/ca.cross
    [ -s "$cross" ] && [ -s "$1" ] || return 0
    [ "$(grep -c 'BEGIN CERTIFICATE' "$1")" -eq 1 ] || return 0
    certificate=$(readlink -f "$1")
    cp -p "$certificate" "$certificate.new"
    cat "$cross" >>"$certificate.new"
    sync "$certificate.new"
    mv -f "$certificate.new" "$certificate"
}

# Prints the first value of a key in a kubeconfig.
value() {
    sed -n "/^ *$1: /{s///p;q;}" "$2"
}

# Replaces the credentials in root's kubeconfig where they are those of a saved kubeconfig. Its other users and clusters stay.
follow() {
    for name in admin.conf super-admin.conf; do
        if [ ! -s "$saved/$name" ] || [ ! -s "$kubernetes/$name" ]; then continue; fi
        old=$(value client-certificate-data "$saved/$name")
        [ -n "$old" ] || continue
        grep -qsF "client-certificate-data: $old" "$root" || continue
        # The edits go through a file, which keeps the keys out of the process list.
        for key in client-certificate-data client-key-data; do
            old=$(value "$key" "$saved/$name")
            new=$(value "$key" "$kubernetes/$name")
            [ -z "$old" ] || [ -z "$new" ] || printf 's|^\\( *%s: \\)%s$|\\1%s|\n' "$key" "$old" "$new"
        done >"$saved/edits"
        sed -i --follow-symlinks -f "$saved/edits" "$root"
    done
    rm -rf "$saved"
}

# Prints kubeadm's names for everything renewable. `kubeadm certs renew all` stops at a kubeconfig without an embedded certificate.
renewable() {
    names='apiserver apiserver-kubelet-client front-proxy-client apiserver-etcd-client etcd-server etcd-peer etcd-healthcheck-client'
    complete=yes
    for name in admin.conf super-admin.conf controller-manager.conf scheduler.conf; do
        if grep -qs 'client-certificate-data:' "$kubernetes/$name"; then
            names="$names $name"
        elif [ -s "$kubernetes/$name" ]; then
            complete=no
        fi
    done
    [ "$complete" = no ] || names=all
    echo "$names"
}

# kubeadm skips the certificates of a CA whose key is not on the node.
renew() {
    follow
    mkdir -p "$saved"
    for name in admin.conf super-admin.conf; do
        [ ! -s "$kubernetes/$name" ] || cp "$kubernetes/$name" "$saved/$name"
    done
    names=$2 settings=--config=$1
    [ -n "$1" ] || settings=--cert-dir=$REGENT_PKI
    [ "$names" != all ] || names=$(renewable)
    status=0
    for name in $names; do
        # kubeadm chooses the modes of its files, within the usual umask.
        (umask 022 && kubeadm certs renew "$name" "$settings") || status=$?
    done
    attach "$REGENT_PKI/apiserver.crt"
    follow
    return "$status"
}

case $1 in
    attach) attach "$2" ;;
    renew) renew "$2" "$3" ;;
    *) exit 2 ;;
esac
