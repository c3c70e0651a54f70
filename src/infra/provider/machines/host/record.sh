#!/bin/sh
# Fragment: the record of an installation. Every entry reaches the disk before the change that it describes.
#
# $RECORD/record has one entry per line, `SCOPE KIND SUBJECT`. The scope is `node`, or `containerd` for a containerd
# that regent installed. The kinds are:
#
#   file       did not exist
#   replaced   existed; the original is below $RECORD/saved
#   directory  did not exist, and is removed if it is empty
#   state      a directory that the node fills; everything in it is removed, except what is `kept`
#   package    was not installed; its entry follows the change, and the list before/packages precedes it
#   enabled    a unit of the server's own that was disabled
#   started    a unit of the server's own that was stopped
#
# $RECORD/before has lists of what the server had, such as its images and firewall tables.

SCOPE=node

exists() { [ -e "$1" ] || [ -L "$1" ]; }

# Usage: has_entry KIND SUBJECT
has_entry() { grep -qsxF -e "node $1 $2" -e "containerd $1 $2" "$RECORD/record"; }

# Usage: add_entry KIND SUBJECT
add_entry() { has_entry "$1" "$2" || printf '%s %s %s\n' "$SCOPE" "$1" "$2" >>"$RECORD/record"; }

# Prints the subjects of the kind $1, in all scopes except $KEPT_SCOPE.
entries() {
	[ ! -f "$RECORD/record" ] || sed -n -e "/^${KEPT_SCOPE:-none} /d" -e "s/^[a-z]* $1 //p" "$RECORD/record"
}

# Whether regent has written the file $1, or was about to.
is_recorded() { has_entry file "$1" || has_entry replaced "$1"; }

# Usage: record KIND SUBJECT
record() {
	add_entry "$@"
	sync "$RECORD/record"
}

add_missing_directories() {
	directory=$1
	while [ -n "$directory" ] && ! exists "$directory"; do
		add_entry directory "$directory"
		directory=${directory%/*}
	done
}

# Records files that are about to be written, and saves those that exist. An existing directory is not recorded, and a
# new one is removed only if it is empty.
claim() {
	for path; do
		case $path in /?*) ;; *) fail "cannot record $path: the path is not absolute" ;; esac
		if is_recorded "$path" || [ -d "$path" ]; then
			continue
		elif exists "$path"; then
			mkdir -p "$RECORD/saved${path%/*}"
			cp -a --remove-destination "$path" "$RECORD/saved$path"
			sync -f "$RECORD/saved"
			add_entry replaced "$path"
		else
			add_missing_directories "${path%/*}"
			add_entry file "$path"
		fi
	done
	[ ! -f "$RECORD/record" ] || sync "$RECORD/record"
}

# Records directories that the node will fill, with what they hold now.
claim_state() {
	for path; do
		if has_entry state "$path"; then continue; fi
		add_missing_directories "$path"
		for entry in "$path"/* "$path"/.[!.]*; do
			! exists "$entry" || add_entry kept "$entry"
		done
		add_entry state "$path"
	done
	sync "$RECORD/record"
}

# Records and writes the file $2, with the mode $1, from standard input.
write_file() {
	claim "$2"
	mkdir -p "${2%/*}"
	rm -f "$2"
	(umask 077 && cat >"$2")
	chmod "$1" "$2"
}

# Records and moves files into a directory. Usage: move_files DIRECTORY FILE...
move_files() (
	to=$1
	shift
	[ $# -gt 0 ] || exit 0
	count=$#
	for file; do set -- "$@" "$to/${file##*/}"; done
	(shift "$count" && claim "$@")
	mkdir -p "$to"
	while [ "$count" -gt 0 ]; do
		mv -f "$1" "$to"
		shift
		count=$((count - 1))
	done
	os relabel "$@"
)

# Saves a command's output as the list $1, unless an earlier attempt has. Usage: remember NAME COMMAND...
remember() {
	list=$RECORD/before/$1
	shift
	[ ! -f "$list" ] || return 0
	mkdir -p "$RECORD/before"
	"$@" >"$list.new"
	sync "$list.new"
	mv "$list.new" "$list"
	sync "$RECORD/before"
}

# Copies those lines of its input that the list $1 does not have.
new_since() { grep -vxFf "$RECORD/before/$1" || true; }

# Prints the mount points below the directory $1, deepest first.
mounts_below() {
	BELOW=$(realpath "$1")/ awk '{ gsub(/\\040/, " ", $2) } index($2, ENVIRON["BELOW"]) == 1 { print $2 }' /proc/self/mounts | sort -r
}

# Detaches what is mounted below the directory $1. These are the volumes of pods, whose data must stay.
unmount_below() {
	[ -d "$1" ] || return 0
	# Otherwise unmounting the copy of a nested mount would unmount its original too.
	mounts_below "$1" | while IFS= read -r point; do timeout 10 mount --no-canonicalize --make-rslave "$point" 2>/dev/null || true; done
	mounts_below "$1" | while IFS= read -r point; do timeout 10 umount --no-canonicalize --lazy "$point" 2>/dev/null || true; done
	[ -z "$(mounts_below "$1")" ] || fail "cannot unmount $(mounts_below "$1" | head -n 1); nothing below $1 was deleted"
}

# Copies those paths of its input that no package owns. A package may have been installed over regent's files.
unowned() (
	set --
	while IFS= read -r path; do ! exists "$path" || set -- "$@" "$path"; done
	[ $# -gt 0 ] || exit 0
	os owned "$@" >"$RECORD/owned"
	printf '%s\n' "$@" | grep -vxFf "$RECORD/owned" || true
)

# Prints what the node has put into its state directories.
node_state() {
	entries state | while IFS= read -r directory; do
		for entry in "$directory"/* "$directory"/.[!.]*; do
			! exists "$entry" || has_entry kept "$entry" || printf '%s\n' "$entry"
		done
	done
}

# Reverts every recorded change of files.
revert_files() {
	entries replaced | while IFS= read -r path; do
		mkdir -p "${path%/*}"
		cp -a --remove-destination "$RECORD/saved$path" "$path"
	done
	entries state | while IFS= read -r directory; do unmount_below "$directory"; done
	node_state | unowned | while IFS= read -r path; do rm -rf --one-file-system "$path"; done
	entries file | unowned | while IFS= read -r path; do
		if [ -L "$path" ] || [ ! -d "$path" ]; then rm -f "$path"; fi
	done
	# Copies that an upgrade or an interrupted transfer has left.
	entries file | while IFS= read -r path; do
		case $path in /usr/bin/*) rm -f "$path.before-regent" "$path.new" ;; esac
		rm -f "${path%/*}/.${path##*/}".regent-[0-9]*
	done
	{ entries directory && entries file; } | sort -r | while IFS= read -r path; do
		[ ! -d "$path" ] || rmdir "$path" 2>/dev/null || true
	done
}
