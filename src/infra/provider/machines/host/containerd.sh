#!/bin/sh
# Fragment: installs containerd, or checks and adjusts the one that the server has.

CONTAINERD_SOCKET=/run/containerd/containerd.sock
CNI_BIN_DIR=/opt/cni/bin
CNI_CONF_DIR=/etc/cni/net.d
REGISTRY_DIR=/etc/containerd/certs.d

owns_containerd() { is_recorded /usr/local/bin/containerd; }

server_has_containerd() { ! owns_containerd && { has_program containerd || has_unit containerd.service; }; }

k8s_ctr() { ctr --address "$CONTAINERD_SOCKET" --namespace k8s.io "$@"; }

containerd_answers() { [ -S "$CONTAINERD_SOCKET" ] && ctr --connect-timeout 5s version >/dev/null 2>&1; }

# Prints the `containers` or `images` ($1) of users other than Kubernetes, such as Docker.
list_foreign() {
	containerd_answers || return 0
	for namespace in $(ctr namespaces list --quiet); do
		[ "$namespace" = k8s.io ] || ctr --namespace "$namespace" "$1" list --quiet
	done
}

# Without CAP_SYS_RESOURCE, as in an unprivileged container, runc cannot lower an OOM score and starts no pod.
may_lower_oom_scores() { [ $((0x$(sed -n 's/^CapBnd:[[:space:]]*//p' /proc/1/status) >> 24 & 1)) = 1 ]; }

containerd_config_file() {
	systemctl show --property ExecStart --value containerd | sed -nE 's/.* (--config|-c)[ =]([^ ]+).*/\2/p' | grep . ||
		echo /etc/containerd/config.toml
}

# Prints the effective configuration for the file $1, with defaults and imports.
dump_config() { if [ -e "$1" ]; then containerd --config "$1" config dump; else containerd config default; fi 2>/dev/null; }

# Prints the values of a key in a dumped configuration, one per line. $1 is a pattern for the end of SECTION.KEY.
config_values() {
	tr -d "\"' \t" | awk -v pattern="(^|[.])$1\$" '
		/^\[/ { section = $0; gsub(/[][]/, "", section); next }
		{ key = $0; sub(/=.*/, "", key); sub(/^[^=]*=\[?/, ""); sub(/\]$/, "") }
		(section "." key) ~ pattern { count = split($0, values, ","); for (i = 1; i <= count; i++) print values[i] }'
}

# Prints what keeps pods from running with the dumped configuration on standard input, one word per line.
config_problems() (
	config=$(cat)
	value() { printf '%s\n' "$config" | config_values "$1"; }
	if [ -z "$config" ]; then echo unreadable && exit; fi
	! value disabled_plugins | grep -qE '(^|\.)cri(\.|$)' || echo cri
	value "runtimes[.]$(value default_runtime_name)[.]options[.]SystemdCgroup" | grep -qx true || echo cgroup-driver
	plugins=$(value 'cni[.]bin_dirs?' | head -n 1)
	# regent's own pod network needs only reference plugins. Others install themselves into the usual directory.
	[ "$(realpath -m "${plugins:-$CNI_BIN_DIR}")" = "$(realpath -m "$CNI_BIN_DIR")" ] ||
		value 'cni[.]bin_dirs' | grep -qx "$CNI_BIN_DIR" ||
		{ [ "$CNI" = bridge ] && has_reference_plugins "$plugins"; } || echo cni-bin-dir
	! value 'cni[.]conf_dir' | grep -qvx "$CNI_CONF_DIR/\\?" || echo cni-conf-dir
	may_lower_oom_scores || value restrict_oom_score_adj | grep -qx true || echo oom-score
)

has_reference_plugins() { [ -x "$1/bridge" ] && [ -x "$1/host-local" ] && [ -x "$1/portmap" ] && [ -x "$1/loopback" ]; }

# Turns the dumped configuration of the file $1, on standard input, into one without these problems. A dump
# lists its own file among the imports: $1, or its copy $2.
adjusted_config() (
	config=$(cat)
	value() { printf '%s\n' "$config" | config_values "$1"; }
	# A list without the entries that match the pattern $2.
	list_without() { value "$1" | grep -vE "$2" | sed 's/.*/"&"/' | paste -sd, -; }
	restrict=true
	! may_lower_oom_scores || restrict=$(value restrict_oom_score_adj)
	# containerd refuses a directory of registry settings next to mirrors in the file.
	registries=
	[ -n "$(value 'registry[.](mirrors[.].*|configs[.].*[.]tls[.].*|config_path)')" ] || registries=$REGISTRY_DIR
	echo "# Adjusted for Kubernetes by regent, which has kept the original as $RECORD/saved$1."
	printf '%s\n' "$config" | awk -v quotes="[][\"' \t]" -v runtime="$(value default_runtime_name)" -v restrict="${restrict:-false}" \
		-v disabled="$(list_without disabled_plugins '(^|\.)cri(\.|$)')" -v imports="$(list_without imports "^($1|${2:-$1})\$")" \
		-v bin="$CNI_BIN_DIR" -v conf="$CNI_CONF_DIR" -v registries="$registries" '
		function set(value) { sub(/=.*/, ""); $0 = $0 "= " value }
		/^[ \t]*\[/ { section = $0; gsub(quotes, "", section); header = $0 }
		{ bare = $0; gsub(quotes, "", bare); key = bare; sub(/=.*/, "", key); is_empty = bare ~ /=$/ }
		section == "" && key == "disabled_plugins" { set("[" disabled "]") }
		section == "" && key == "imports" { set("[" imports "]") }
		section ~ /[.]cni$/ && key == "bin_dir" && !is_empty { set("\"" bin "\"") }
		section ~ /[.]cni$/ && key == "bin_dirs" && !is_empty { set("[\"" bin "\"]") }
		section ~ /[.]cni$/ && key == "conf_dir" { set("\"" conf "\"") }
		section ~ /cri.*[.]registry$/ && key == "config_path" && registries != "" { set("\"" registries "\"") }
		key == "restrict_oom_score_adj" { set(restrict) }
		section ~ ("runtimes[.]" runtime "$") { runtime_header = header }
		section ~ ("runtimes[.]" runtime "[.]options$") {
			if (key == "SystemdCgroup") next
			if (!has_options) $0 = $0 "\n            SystemdCgroup = true"
			has_options = 1
		}
		{ print }
		END { if (!has_options && sub(/\][ \t]*$/, ".options]", runtime_header)) print runtime_header "\nSystemdCgroup = true" }'
)

# Prints the problems of the server's own containerd.
containerd_problems() {
	if ! has_program containerd || ! has_program ctr || [ "$(systemctl show --property LoadState --value containerd)" != loaded ]; then
		echo unit
	elif systemctl is-active --quiet containerd && ! containerd_answers; then
		echo socket
	else
		dump_config "$(containerd_config_file)" | config_problems
	fi
}

# Writes an adjusted configuration to the file $1. Fails if containerd would still not suit.
try_adjusting() {
	original=$(containerd_config_file)
	config=$(dump_config "$original") || return 1
	printf '%s\n' "$config" | adjusted_config "$original" >"$1"
	# The dump of containerd 1.7 has the CRI plugin's settings only once that plugin is enabled.
	config=$(dump_config "$1") || return 1
	# shellcheck disable=SC2094 # The function takes only the file's name.
	printf '%s\n' "$config" | adjusted_config "$original" "$1" >"$1"
	[ -z "$(dump_config "$1" | config_problems)" ]
}

# Makes the server's own containerd ready. One that suits, or that has containers, is neither changed nor restarted.
use_containerd() {
	systemctl is-enabled --quiet containerd || record enabled containerd.service
	systemctl is-active --quiet containerd || record started containerd.service
	problems=$(containerd_problems | xargs)
	if [ -n "$(list_foreign containers)" ]; then
		[ -z "$problems" ] || fail "the server's containerd does not suit Kubernetes ($problems), and has containers of its own"
	else
		if [ -n "$problems" ]; then
			try_adjusting "$RECORD/containerd.toml" || fail "the server's containerd does not suit Kubernetes ($problems)"
			# It has the passwords of registries, also those from files that the original imports.
			write_file 600 "$(containerd_config_file)" <"$RECORD/containerd.toml"
		fi
		! containerd_lacks_proxy || give_proxy_to_containerd
	fi
	systemctl daemon-reload
	! has_entry enabled containerd.service || systemctl enable --quiet --no-reload containerd
	if is_containerd_adjusted; then start_containerd restart; else start_containerd start; fi
}

is_containerd_adjusted() { is_recorded "$(containerd_config_file)" || is_recorded "$PROXY_FILE"; }

# Usage: start_containerd start|restart
start_containerd() {
	systemctl "$1" containerd && ctr version >/dev/null && return
	fail "containerd does not start: $(journalctl --quiet --output cat --lines 5 --unit containerd)"
}

# The pause image that the server's kubeadm expects.
default_sandbox_image() {
	kubeadm config images list --kubernetes-version "$(kubeadm version --output short)" \
		--image-repository "${IMAGE_REPOSITORY:-registry.k8s.io}" 2>/dev/null | grep '/pause:'
}

# Installs the store's containerd from the directory $1, where containerd's own guide puts it.
install_containerd() (
	# shellcheck disable=SC2034 # record.sh reads it.
	SCOPE=containerd
	claim_state /var/lib/containerd /opt/containerd /run/containerd /run/nri
	move_files /usr/local/bin "$1/containerd" "$1/containerd-shim-runc-v2" "$1/ctr"
	move_files /usr/local/sbin "$1/runc"
	restrict=true
	! may_lower_oom_scores || restrict=false
	sandbox=${SANDBOX_IMAGE:-$(default_sandbox_image)}
	sed -e "s|@SANDBOX_IMAGE@|$sandbox|" -e "s|@RESTRICT@|$restrict|" "$RECORD/input/config.toml" | write_file 644 /etc/containerd/config.toml
	write_file 644 /usr/local/lib/systemd/system/containerd.service <"$RECORD/input/containerd.service"
	give_proxy_to_containerd
	systemctl enable --quiet containerd
	start_containerd restart
)
