#!/bin/sh
# Moves a new API server key and certificate over the current ones, and removes their directory.
# Usage: install-apiserver-certificate.sh DIRECTORY
cd "$1" &&
	mv -f apiserver.key "$REGENT_PKI" &&
	mv -f apiserver.crt "$REGENT_PKI" &&
	rm -rf "$1"
