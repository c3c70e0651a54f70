#!/bin/sh
# Removes a file that regent wrote and no longer plans. A file with another first line is the user's, and stays.
# Usage: remove-marked-file.sh PATH FIRST-LINE
set -eu
if [ -f "$1" ] && read -r first <"$1" && [ "$first" = "$2" ]; then
	rm -f "$1"
fi
