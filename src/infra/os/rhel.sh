#!/bin/sh
# Fragment: RHEL, CentOS Stream, Rocky Linux and AlmaLinux. family.sh describes the functions.

rhel_owner() { rpm --query --file "$1" >/dev/null 2>&1 && rpm --query --queryformat '%{NAME}-%{VERSION}-%{RELEASE}\n' --file "$1"; }
rhel_owned() { for path; do ! rpm --query --file "$path" >/dev/null 2>&1 || echo "$path"; done; }
rhel_packages() { rpm --query --all --queryformat '%{NAME}\n'; }
rhel_origin() { dnf --quiet --disableexcludes=all repoquery --installed --queryformat '%{from_repo}\n' "$1"; }
rhel_repositories() { printf '%s\n' /etc/yum.repos.d/*.repo; }
# Kubernetes' repository file excludes its own packages, so that a system update skips them.
rhel_install() { dnf --quiet --assumeyes --refresh --disableexcludes=all --setopt=install_weak_deps=False install "$@"; }
# That exclusion is the usual hold. The versionlock plugin is optional.
rhel_hold() { dnf --quiet versionlock add "$@" >/dev/null 2>&1 || true; }
rhel_unhold() { dnf --quiet versionlock delete "$@" >/dev/null 2>&1 || true; }
rhel_remove() { rpm --erase "$@"; }
rhel_undivert() { :; }
rhel_relabel() { ! command -v restorecon >/dev/null || restorecon -RF "$@"; }
rhel_kubelet_defaults() { echo /etc/sysconfig/kubelet; }
rhel_reads_packed() { unknown_reads_packed; }
rhel_unpack() { unknown_unpack; }
