# shellcheck shell=sh disable=SC2154 # The backup script sets `pki`.
age() { cp "$5" "$4"; }
df() { echo "$FREE"; }
etcdctl() {
    case "$*" in *" snapshot save "*) echo saved >etcd.db; echo "the new key" >"$pki/../secrets.key" ;; esac
}
etcdutl() { echo '{"revision":7}'; }
kubeadm() { echo v1.36.3; }
kubelet() { echo Kubernetes v1.34.4; }
hostname() { echo "${HOST:-m1}"; }
# The clock moves only while the script sleeps.
date() { touch "$pki/slept"; command date -d "@$(wc -l <"$pki/slept")" "$@"; }
sleep() { touch "$pki/healthcheck-client.crt"; echo >>"$pki/slept"; }
