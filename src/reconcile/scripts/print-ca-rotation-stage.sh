#!/bin/sh
# Prints a node's stage in a CA rotation: "drawn", "shown" or "trusted". Prints nothing if none has begun.
# Arguments: the directory of the next CAs, the CA that is installed last.
next=$1 ca=$2

# shellcheck disable=SC2015 # No rotation has begun if either fails.
cd "$next" 2>/dev/null && [ -s "$ca.crt" ] || exit 0
if cmp -s "$ca.crt" "../$ca.crt"; then echo trusted; elif [ -e shown ]; then echo shown; else echo drawn; fi
