#!/bin/sh
# Fragment: the server's HTTP proxy. Its URL may hold a password, so it is never printed or passed as an argument.

PROXY_FILE=/etc/containerd/regent-proxy.env

services_environment() { systemctl show-environment; }
pam_environment() { cat /etc/environment; }
# A profile may start an agent, which must not inherit the installation's lock.
login_environment() { env -i HOME=/root PATH="$PATH" timeout 5 bash -lc env </dev/null 9<&-; }

# Keeps the proxy variables of its input, as NAME=VALUE without quotes.
proxy_variables() { sed -nE "s/^ *(export +)?((https?|no)_proxy)=(\\\$')?[\"']?([^\"']+)[\"']? *\$/\\2=\\5/Ip"; }

has_proxy() { grep -qiE '^https?_proxy='; }

# Prints the variables of the first place that sets a proxy.
server_proxy() {
	for place in services_environment pam_environment login_environment; do
		found=$($place 2>/dev/null | proxy_variables)
		if printf '%s\n' "$found" | has_proxy; then
			printf '%s\n' "$found"
			return
		fi
	done
}

# Turns proxy variables into an EnvironmentFile that also exempts the comma-separated hosts and ranges $1.
proxy_environment() {
	awk -v cluster="$1" '
		{ name = tolower($0); sub(/=.*/, "", name); sub(/^[^=]*=/, ""); if (!(name in value)) value[name] = $0 }
		END {
			# A lone asterisk exempts every host.
			if (value["no_proxy"] != "*") value["no_proxy"] = (value["no_proxy"] == "" ? "" : value["no_proxy"] ",") cluster
			split("http_proxy https_proxy no_proxy", names)
			for (i = 1; i <= 3; i++) if (names[i] in value) print names[i] "=" value[names[i]] "\n" toupper(names[i]) "=" value[names[i]]
		}'
}

# Whether the server has a proxy, and containerd's unit sets none of its own.
containerd_lacks_proxy() {
	server_proxy | has_proxy || return 1
	! systemctl show --property Environment --property EnvironmentFiles containerd | grep -qi proxy
}

give_proxy_to_containerd() {
	variables=$(server_proxy)
	[ -n "$variables" ] || return 0
	printf '%s\n' "$variables" | proxy_environment "$CLUSTER_HOSTS" | write_file 600 "$PROXY_FILE"
	printf '[Service]\nEnvironmentFile=-%s\n' "$PROXY_FILE" |
		write_file 644 /etc/systemd/system/containerd.service.d/50-regent-proxy.conf
}
