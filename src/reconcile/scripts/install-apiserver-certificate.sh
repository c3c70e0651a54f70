#!/bin/sh
# Moves a new API server key and certificate over the current ones, and removes their directory.
# Usage: install-apiserver-certificate.sh DIRECTORY
cd "$1" &&
	mv -f apiserver.key /etc/kubernetes/pki &&
	mv -f apiserver.crt /etc/kubernetes/pki &&
	rm -rf "$1"
