#!/bin/sh
# Installs files on a node. Arguments: PATH MODE SIZE SHA256 for each file. Standard input: their contents, in order.
#
# Each file arrives under a temporary name in its own directory, never more readable than its final mode. After all
# hashes match, the files that differ are synced and renamed, and their directories are synced. So nothing changes
# unless everything arrived, and no file is ever seen half written.
#
# Paths contain no spaces or wildcards, so lists of them are split on purpose.
# shellcheck disable=SC2046,SC2086
arrived=
trap '[ -z "$arrived" ] || rm -f -- $arrived' EXIT
changed=
same=
directories=
sums=
next() {
  path=$1 mode=$2 size=$3 sum=$4
  directory=${path%/*}/
  new=$directory.${path##*/}.regent-$$
}
each() {
  action=$1; shift
  while [ $# -gt 0 ]; do next "$@"; shift 4; $action; done
}
receive() {
  [ -d "$directory" ] || (umask 022; mkdir -p -- "$directory")
  arrived="$arrived $new"
  case $mode in
    *[1357]*) umask 077; head -c "$size" >"$new"; chmod "$mode" "$new" ;;
    *) umask $((666 - mode)); head -c "$size" >"$new" ;;
  esac
  sums="$sums
$sum  $new"
}
compare() {
  if [ -f "$path" ] && [ ! -L "$path" ] && cmp -s -- "$new" "$path"; then
    set -- $(stat -c %a:%u:%g -- "$path" "$new")
    if [ "$1" = "$2" ]; then same="$same $new"; return; fi
  fi
  changed="$changed $new"
  directories="$directories $directory"
}
rename() {
  case " $changed " in *" $new "*) mv -fT -- "$new" "$path" ;; esac
}
each receive "$@"
sha256sum --check --strict --quiet - <<END
${sums#?}
END
each compare "$@"
[ -n "$changed" ] || exit 0
sync -- $changed
each rename "$@"
arrived=$same
sync -- $directories
