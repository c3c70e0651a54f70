#!/bin/sh
# Fragment: the steps of an installation, in order. Each can be repeated, also after it was cut off.

# Usage: step NAME [ARGUMENT...]
step() {
	lock
	load_settings
	name=$1
	shift
	"step_$name" "$@"
}

# Claims the server for $1 (LAB/NODE). Standard input is a tar archive of the settings and of the files to install.
begin() {
	mkdir -p "$NODE_DIR"
	chmod 700 "$NODE_DIR"
	lock
	if [ "$(owner)" != "$1" ] || [ ! -d "$RECORD" ]; then
		if ! is_free_for "$1"; then
			rmdir "$NODE_DIR" 2>/dev/null || true
			fail "the server is a Kubernetes node already, or has another cluster's data"
		fi
		[ ! -d "$RECORD" ] || (remove_installation) </dev/null
		echo "$1" >"$NODE_DIR/owner"
	fi
	rm -rf "$RECORD/input"
	mkdir -p "$RECORD/input"
	tar -C "$RECORD/input" --touch -xf -
	sync "$NODE_DIR/owner" "$RECORD/input/host.sh" "$RECORD/input/settings"
	mv "$RECORD/input/host.sh" "$NODE_DIR"
	mv "$RECORD/input/settings" "$RECORD"
	load_settings
	claim_files
}

claim_files() {
	# Next to the tools, an administrator may keep backups or cluster.yaml.
	claim_state /opt/regent/bin /opt/regent/lib /opt/regent/libexec /opt/regent/loader /etc/regent/balancer /var/log/regent
	add_missing_directories /var/lib/regent
	# A dedicated load balancer is no Kubernetes node.
	[ "$JOINS" = false ] || claim_kubernetes_files
}

claim_kubernetes_files() {
	claim_state "$PKI" "$KUBERNETES_DIR/tmp" /var/lib/kubelet /var/lib/cni /var/log/pods /var/log/containers \
		/usr/libexec/kubernetes "$CNI_CONF_DIR" "$CNI_BIN_DIR" /run/flannel /etc/regent/patches
	# On a node without a member, data in etcd's directory is that of another etcd.
	if [ "$HAS_MEMBER" = true ]; then claim_state "$ETCD_DATA/member"; else add_missing_directories "$ETCD_DATA"; fi
	for name in admin super-admin kubelet bootstrap-kubelet controller-manager scheduler; do claim "$KUBERNETES_DIR/$name.conf"; done
	for name in etcd kube-apiserver kube-controller-manager kube-scheduler; do claim "$KUBERNETES_DIR/manifests/$name.yaml"; done
	# Pods and runtimes create these.
	for path in /usr/lib/modules /run/netns; do add_missing_directories "$path"; done
	claim /run/xtables.lock
}

# Prints `containerd` if the server needs the store's, `zstd` if it can unpack that format, `pending` if it has
# deferred images, and the kinds of tools that it has.
print_facts() {
	server_has_containerd || echo containerd
	! os reads_packed || echo zstd
	[ ! -f "$RECORD/pending" ] || echo pending
	[ ! -f "$RECORD/tools" ] || cat "$RECORD/tools"
}

# Runs a command with the part $1 as a tar stream on its input. Usage: read_part NAME COMMAND...
read_part() {
	part=$NODE_DIR/images/$1
	shift
	decompress='gzip --decompress'
	[ "$(head -c 2 "$part")" != '!<' ] || decompress='os unpack'
	rm -f "$part.read"
	{ $decompress <"$part" && : >"$part.read"; } | "$@" && [ -e "$part.read" ] && return
	# Its hash was checked when it arrived, but a power cut may have damaged it since. The next attempt sends it again.
	rm -f "$part"
	fail "cannot unpack ${part##*/}"
}

# Unpacks the part $1 into the directory $2. The store's files may belong to any user.
unpack_part() {
	mkdir -p "$2"
	# What release 0.2 has packed into the store ends with the directory `.whole`.
	read_part "$1" tar -C "$2" -b 128 --no-same-owner --no-same-permissions --no-overwrite-dir --exclude .whole -xf -
}

# Unpacks the part $1 into an empty $STAGE below the directory $2, from where moving a file copies nothing.
stage_part() {
	STAGE=$2/.regent-stage
	claim_state "$STAGE"
	rm -rf "$STAGE"
	unpack_part "$1" "$STAGE"
}

# Writes the caller's files, and installs its packages ($@).
step_packages() {
	[ ! -d "$RECORD/input/upper" ] || find "$RECORD/input/upper" -type f -printf '%m /%P\n' | while read -r mode path; do
		write_file "$mode" "$path" <"$RECORD/input/upper$path"
	done
	[ $# -gt 0 ] || return 0
	record_interrupted_packages
	remember packages os packages
	status=0
	(
		IFS='
'
		# shellcheck disable=SC2046,SC2163 # One NAME=VALUE per line.
		for variable in $(server_proxy); do export "$variable"; done
		unset IFS
		os install "$@"
	) >"$RECORD/packages.log" 2>&1 9<&- || status=$?
	record_packages .
	[ "$status" = 0 ] || fail "cannot install $*: $(tail -n 5 "$RECORD/packages.log")"
	# shellcheck disable=SC2046 # Package names have no spaces.
	set -- $(entries package | grep -xE 'kube(adm|let|ctl)' || true)
	[ $# = 0 ] || os hold "$@"
}

# Records the packages that have appeared since the list `packages` was saved, if they match the pattern $1.
record_packages() {
	[ -f "$RECORD/before/packages" ] || return 0
	for package in $(os packages | new_since packages | grep -E "$1" || true); do record package "$package"; done
	rm "$RECORD/before/packages"
}

# If the server lost power during an attempt, its administrator may have installed packages since.
record_interrupted_packages() { record_packages '^(kube(adm|let|ctl|rnetes-cni)|cri-tools)$'; }

# Unpacks tools. An installed node runs this again when it begins to balance or to take backups.
# Usage: step_tools [KIND DIRECTORY PART]...
step_tools() {
	while [ $# -gt 0 ]; do
		unpack_part "$3" "$2"
		os relabel /opt/regent
		if [ -e "$RECORD/installed" ]; then sync -f /opt/regent && rm "$NODE_DIR/images/$3"*; fi
		echo "$1" >>"$RECORD/tools"
		shift 3
	done
	if [ -e /opt/regent/bin/keepalived ]; then
		# keepalived writes this file, and would give its directory a mode that breaks `ip` for other users.
		claim /etc/iproute2/rt_addrprotos.d/keepalived.conf
		mkdir -p /etc/iproute2
	fi
	mkdir -p "$FIRST_DIR"
	ln -sf ../../bin/nft "$FIRST_DIR/nft"
	search=$FIRST_DIR:$SERVICE_PATH
	for unit in pod-routes regent-backup; do
		printf '[Service]\nExecSearchPath=%s\nEnvironment=PATH=%s\n' "$search" "$search" |
			write_file 644 "/etc/systemd/system/$unit.service.d/tools.conf"
	done
}

# A dedicated load balancer needs no kernel settings, but keepalived changes some.
step_network() { remember_network; }

step_kernel() {
	remember_network
	write_file 644 /etc/modules-load.d/regent.conf <"$RECORD/input/modules.conf"
	# The last file by name counts, and hardening guides turn forwarding off in 99-sysctl.conf.
	write_file 644 /etc/sysctl.d/99-zz-regent.conf <"$RECORD/input/sysctl.conf"
	# A container cannot load modules, and does not need to if its kernel has them.
	modprobe -a overlay br_netfilter 2>/dev/null || true
	/usr/lib/systemd/systemd-sysctl /etc/sysctl.d/99-zz-regent.conf
	[ "$(cat /proc/sys/net/ipv4/ip_forward)" = 1 ] || fail "cannot enable net.ipv4.ip_forward"
}

# Installs those CNI plugins of the part $1 that the server lacks.
step_plugins() {
	stage_part "$1" "$CNI_BIN_DIR"
	set --
	for plugin in "$STAGE"/*; do
		path=$CNI_BIN_DIR/${plugin##*/}
		if is_recorded "$path" || ! exists "$path"; then set -- "$@" "$plugin"; fi
	done
	move_files "$CNI_BIN_DIR" "$@"
	rm -r "$STAGE"
}

# Installs those of Kubernetes' programs in the part $1 that the server lacks, as upstream's packages do.
step_kubernetes() {
	stage_part "$1" /usr/bin
	set --
	for program in "$STAGE"/*; do
		if is_recorded "/usr/bin/${program##*/}" || ! has_program "${program##*/}"; then set -- "$@" "$program"; fi
	done
	move_files /usr/bin "$@"
	rm -r "$STAGE"
	if is_recorded /etc/crictl.yaml || ! exists /etc/crictl.yaml; then write_file 644 /etc/crictl.yaml <"$RECORD/input/crictl.yaml"; fi
	install_kubelet_unit
}

install_kubelet_unit() {
	unit=/usr/lib/systemd/system/kubelet.service
	edit="s|/usr/bin/kubelet|$(command -v kubelet)|; s|/etc/default/kubelet|$(os kubelet_defaults)|"
	if is_recorded "$unit" || ! has_unit kubelet.service; then
		sed "$edit" "$RECORD/input/kubelet.service" | write_file 644 "$unit"
	else
		systemctl is-enabled --quiet kubelet || record enabled kubelet.service
	fi
	if is_recorded "$unit.d/10-kubeadm.conf" || ! systemctl cat kubelet 2>/dev/null | grep -q KUBELET_KUBEADM_ARGS; then
		sed "$edit" "$RECORD/input/10-kubeadm.conf" | write_file 644 "$unit.d/10-kubeadm.conf"
	fi
	kubelet_additions | write_file 644 /etc/systemd/system/kubelet.service.d/50-regent.conf
	# kubeadm starts it. The next step reloads systemd.
	systemctl enable --quiet --no-reload kubelet
}

kubelet_additions() {
	printf '[Unit]\nAfter=containerd.service\n'
	if services_environment | proxy_variables | has_proxy; then
		printf '\n[Service]\n# The kubelet talks only to its cluster.\nUnsetEnvironment=http_proxy https_proxy HTTP_PROXY HTTPS_PROXY\n'
	fi
}

# Installs containerd from the part $1, or uses the server's own if there is no argument.
step_containerd() {
	if [ $# -gt 0 ]; then
		stage_part "$1" /usr/local/bin
		install_containerd "$STAGE"
		rm -r "$STAGE"
	else
		use_containerd
	fi
	remember containers k8s_ctr containers list --quiet
	remember namespaces ctr namespaces list --quiet
	remember images k8s_ctr images list --quiet
}

# Imports the image archives in the parts $@, and pins them: no registry may have them.
step_images() {
	# Without --local, containerd 2 imports five times slower. Without --platform, it also wants an index's 32-bit image.
	# The server's own copy of an image stays.
	sed -n 's|^registry\.k8s\.io/\(.*/\)\?\([^/@]*\):\([^/:]*\)$|./image-\2-\3.tar|p' "$RECORD/before/images" >"$RECORD/present"
	jobs=
	for name; do
		read_part "$name" tar -b 128 --exclude-from "$RECORD/present" -xf - \
			--to-command "ctr --namespace k8s.io images import --local --platform linux/$(uname -m) - >/dev/null && cat >/dev/null" &
		jobs="$jobs $!"
	done
	for job in $jobs; do wait "$job"; done
	name_sandbox_image
	for image in $(k8s_ctr images list --quiet | new_since images | grep -v '^sha256:'); do
		k8s_ctr images label "$image" io.cri-containerd.pinned=pinned >/dev/null
	done
}

# Leaves the import of the parts $@ to `step_pending`, so that it can run while the first node creates the cluster. A
# second attempt imports them at once, and so reports why the first failed.
step_defer_images() {
	if [ -f "$RECORD/pending" ]; then
		step_images "$@"
		rm "$RECORD/pending"
	else
		echo "$@" >"$RECORD/pending"
	fi
}

start_pending() { systemd-run --quiet --collect --unit regent-import sh "$NODE_DIR/host.sh" step pending 2>/dev/null || true; }

# Imports the deferred images. regent runs this in the background, and again before kubeadm. A failure has the
# installation repeated.
step_pending() {
	[ -f "$RECORD/pending" ] || return 0
	trap '[ ! -f "$RECORD/pending" ] || rm -f "$RECORD/installed"' EXIT
	# shellcheck disable=SC2046 # One word per part.
	step_images $(cat "$RECORD/pending")
	sync -f /var/lib/containerd "$RECORD" 2>/dev/null || true
	rm "$RECORD/pending"
	rm -rf "$NODE_DIR/images"
}

# The server's containerd may expect another version of upstream's pause image than kubeadm. Any version will do.
name_sandbox_image() {
	server_has_containerd || return 0
	wanted=$(dump_config "$(containerd_config_file)" | config_values '(sandbox_image|pinned_images[.]sandbox)' | head -n 1)
	case $wanted in registry.k8s.io/pause:*) ;; *) return 0 ;; esac
	images=$(k8s_ctr images list --quiet)
	! echo "$images" | grep -qxF "$wanted" || return 0
	imported=$(echo "$images" | grep '^registry\.k8s\.io/pause:' | tail -n 1)
	[ -z "$imported" ] || k8s_ctr images tag "$imported" "$wanted" >/dev/null
}

step_finish() {
	for part in "$NODE_DIR"/images/*; do grep -qsF "${part##*/}" "$RECORD/pending" || rm -rf "$part"; done
	# After a power cut, no file may be empty that the marker vouches for.
	sync -f /usr/bin /usr/local/bin /etc /opt/regent "$RECORD"
	: >"$RECORD/installed"
	sync "$RECORD"
}
