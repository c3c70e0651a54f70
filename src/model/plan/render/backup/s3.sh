#!/bin/sh
# Keeps backups in an S3 bucket. The key comes from the environment or else from a file, and reaches curl on its input.
# Usage: s3.sh BUCKET-URL PREFIX REGION KEY-FILE list BEGINNING-OF-NAMES
#        s3.sh BUCKET-URL PREFIX REGION KEY-FILE get NAME FILE
#        s3.sh BUCKET-URL PREFIX REGION KEY-FILE store FILE NAME KEEP SECONDS
set -eu
bucket=$1 prefix=$2 region=$3 key_file=$4
shift 4
export LC_ALL=C PATH="/opt/regent/bin:$PATH"
# shellcheck disable=SC1090 # regent writes the file.
[ -n "${REGENT_S3_ACCESS_KEY_ID:-}" ] || . "$key_file"
# regent's curl is Debian's, and would look for Debian's file.
[ ! -e /etc/pki/tls/certs/ca-bundle.crt ] || export CURL_CA_BUNDLE="${CURL_CA_BUNDLE:-/etc/pki/tls/certs/ca-bundle.crt}"

# The SHA-256 of no content.
empty=e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855

# Prints the answer, or fails with the server's reason. Usage: request PATH SHA256-OF-CONTENT CURL-OPTION...
request() {
	path=$1 sum=$2
	shift 2
	answer=$(printf 'user = "%s:%s"\n' "$REGENT_S3_ACCESS_KEY_ID" "$REGENT_S3_SECRET_ACCESS_KEY" |
		curl --disable --config - --silent --show-error --write-out '\n%{http_code}' --aws-sigv4 "aws:amz:$region:s3" \
			--header "x-amz-content-sha256: $sum" --connect-timeout 10 --speed-time 60 --retry 2 "$@" "$bucket$path") || return
	status=$(echo "$answer" | tail -n 1)
	case $status in 2??) echo "$answer" && return ;; esac
	# The rest of the answer may name the key.
	echo "$bucket answers with status $status $(echo "$answer" | sed -n 's,.*<Code>\([A-Za-z]*\)</Code>.*,\1,p')" >&2
	return 1
}

# Prints the backups' names in alphabetical order. Older versions of curl sign a query as it is, so it is sorted and encoded.
list() {
	query=$(echo "?list-type=2&prefix=$prefix$1" | sed 's,/,%2F,g') after=
	while :; do
		page=$(request "$query$after" $empty) || return
		case $page in *'<ListBucketResult'*) ;; *) echo "$bucket is not an S3 bucket" >&2 && return 1 ;; esac
		keys=$(echo "$page" | grep -o '<Key>[A-Za-z0-9._/-]*<' | sed 's/^<Key>//; s/<$//')
		echo "$keys" | sed -n "s,^$prefix\([^/]*-[0-9]\{8\}T[0-9]\{6\}Z\.age\)$,\1,p"
		case $page in *'<IsTruncated>true<'*) ;; *) return 0 ;; esac
		last=\&start-after=$(echo "$keys" | tail -n 1 | sed 's,/,%2F,g')
		[ "$last" != "$after" ] || return 0
		after=$last
	done
}

get() { request "/$prefix$1" $empty --output "$2" >/dev/null; }

# Uploads a backup, unless another node has uploaded one within SECONDS, and then deletes all but the newest KEEP.
store() {
	file=$1 name=$2 keep=$3 seconds=$4 now=$(date +%s)
	stem=${name%-*}-
	stored=$(list "$stem")
	named_at() { echo "$stem$(date -u -d "@$1" +%Y%m%dT%H%M%SZ).age"; }
	recent=$(echo "$stored" | awk -v "from=$(named_at $((now - seconds)))" -v "to=$(named_at $((now + seconds)))" '$0 > from && $0 < to')
	[ -z "$recent" ] || return 0
	request "/$prefix$name" "$(sha256sum <"$file" | cut -d ' ' -f 1)" --globoff --upload-file "$file" >/dev/null
	for old in $(echo "$stored" | grep -v -x -F "$name" | sort -r | tail -n "+$keep"); do
		request "/$prefix$old" $empty --request DELETE >/dev/null
	done
}

"$@"
