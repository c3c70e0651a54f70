# Stand-ins for a node's programs. They log to $ROOT/log, and end the service after its first inspection.
# DOWN: an API server that does not answer. SKEW: how far the others' clocks are behind. TURN: who has the turn, and since when.
# shellcheck shell=sh
sleep() { [ "$1" != 15 ] || [ ! -e "$ROOT/inspected" ]; }
systemctl() { false; }
timeout() { printf '%s\n' "${LOOPBACK:-}"; }
curl() { case $* in *"${DOWN:-none}"*) echo '000 ' ;; *) echo "200 $(date -u -R -d "-${SKEW:-0} seconds")" ;; esac; }
pgrep() { for name; do :; done; grep -qs "stopped $name" "$ROOT/log" && echo 2 || echo "$name"; }
kill() { echo "stopped $1" >>"$ROOT/log"; }
sh() { echo renewed >>"$ROOT/log"; }
kubectl() {
	case $* in
	*"${DOWN:-none} get"*) false ;;
	*" create "*) [ -z "${TURN:-}" ] ;;
	*" get configmap "*) echo "$TURN" ;;
	*" delete "*) echo released >>"$ROOT/log" ;;
	esac
}
