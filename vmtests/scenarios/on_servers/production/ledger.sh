#!/bin/sh
# Stores five ConfigMaps a second, each in one request without a retry, and prints each one's name and HTTP status.
# Usage: ledger.sh API-URL TOKEN-FILE
number=0
while sleep 0.2; do
	number=$((number + 1))
	curl --silent --insecure --max-time 10 --output /dev/null --write-out "entry-$number %{http_code} $(date +%T) %{errormsg}\n" \
		--oauth2-bearer "$(cat "$2")" --json "{\"metadata\": {\"name\": \"entry-$number\"}}" "$1/api/v1/namespaces/ledger/configmaps"
done
