#!/bin/sh
# Replaces kubelet's client or serving certificate, keeps its key, and restarts kubelet. Pods keep running.
# Arguments: the file with kubelet's certificate and key, the new certificate chain (PEM, with its last newline).
pem=$1 chain=$2

{
	printf %s "$chain"
	openssl pkey -in "$pem"
} >"$pem.next"
mv -f "$pem.next" "$(readlink -f "$pem")"
systemctl restart kubelet
