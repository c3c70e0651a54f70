#!/bin/sh
# Fragment: sets $cut to the names of incomplete kubeconfigs, each between two spaces, and $pem to the client
# certificate of kubelet. Overwrites the positional parameters.
#
# A file that a full disk has truncated lacks its end, which holds the client key, token or credential plugin.
# kubelet.conf refers to a key file, which must exist.
# shellcheck disable=SC2034,SC2046 # The caller reads $cut. The file names contain no spaces.
pem=/var/lib/kubelet/pki/kubelet-client-current.pem gone=
[ -s $pem ] || gone="(?!$pem)"
set -- $(cd /etc/kubernetes 2>/dev/null && grep -LzP "\s(client-key(-data)?: $gone|token|exec:).*\n" admin.conf super-admin.conf controller-manager.conf scheduler.conf kubelet.conf 2>/dev/null)
cut=" $* "
