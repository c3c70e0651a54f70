#!/bin/sh
# Fails unless each file, relative to /etc/kubernetes, exists and is not empty. pki/ stands for the certificate directory.
# Usage: require-kubeadm-files.sh FILE...
set -eu
cd /etc/kubernetes
for file; do
	case $file in pki/*) file=$REGENT_PKI/${file#pki/} ;; esac
	test -s "$file"
done
