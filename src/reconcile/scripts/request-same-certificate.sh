#!/bin/sh
# Prints a signing request for another certificate with the same key.
# Arguments: the certificate's file, the key's file.
openssl x509 -x509toreq -copy_extensions copyall -in "$1" -signkey "$2" 2>/dev/null
