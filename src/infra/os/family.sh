#!/bin/sh
# Fragment: defines `os FUNCTION [ARGUMENT...]`, which calls that function of the server's operating system family.
# A family defines each of these as FAMILY_FUNCTION:
#
#   owner PATH           prints the package that owns the file, as `install` takes it; fails if there is none
#   owned PATH...        prints those of the files that a package owns
#   packages             prints the names of the installed packages
#   origin NAME          prints the repositories that offer the package, each as its definition names it
#   repositories         prints the paths of the files that may define repositories
#   install PACKAGE...   refreshes the index and installs the packages
#   hold NAME...         keeps system updates away from the packages; `unhold` reverts that
#   remove NAME...       removes the packages; fails if another package needs one of them
#   undivert PATH        removes a diversion to PATH.before-regent, and moves no file
#   relabel PATH...      gives moved files the security labels of their new place
#   kubelet_defaults     prints the path of the file for KUBELET_EXTRA_ARGS
#   reads_packed         succeeds if `unpack` works
#   unpack               copies an archive that regent's store has compressed with zstd from input to output, as tar

os() (
	function=$(os_family)_$1
	shift
	"$function" "$@"
)

# A system without its package manager counts as unknown.
os_family() {
	# shellcheck disable=SC1090 # Tests name another file.
	case " $(. "${OS_RELEASE:-/etc/os-release}" && echo "${ID-} ${ID_LIKE-}") " in
	*' debian '* | *' ubuntu '*) command -v dpkg-query >/dev/null && echo debian ;;
	*' rhel '* | *' centos '*) command -v rpm >/dev/null && echo rhel ;;
	*) false ;;
	esac 2>/dev/null || echo unknown
}

unknown_owner() { false; }
unknown_owned() { :; }
unknown_packages() { :; }
unknown_origin() { :; }
unknown_repositories() { :; }
unknown_install() { echo "cannot install $*: regent does not know this system's package manager" >&2 && false; }
unknown_hold() { :; }
unknown_unhold() { :; }
unknown_remove() { false; }
unknown_undivert() { :; }
unknown_relabel() { :; }
unknown_kubelet_defaults() { echo /etc/default/kubelet; }
unknown_reads_packed() { command -v zstd >/dev/null; }
# The zstd stream follows the 192 bytes of a Debian package's header.
unknown_unpack() { tail -c +193 | zstd --quiet --decompress --stdout; }
