#!/bin/sh
# Deletes kube-proxy's nftables tables once it has exited, if its nft is 1.1.2 or later. An older nft crashes on that
# version's sets (kubernetes#136786), so a successor that has one could not even replace them.
# No arguments.
proxy=$(pgrep --newest --exact --ns $$ --nslist net kube-proxy) || exit 0
version=$(chroot "/proc/$proxy/root" /usr/sbin/nft --version) || exit 0
printf '%s\n' 'nftables v1.1.2' "$version" | sort --version-sort --check=quiet || exit 0

unit=regent-proxy-tables
systemctl is-active --quiet $unit || systemd-run --quiet --collect --unit $unit --setenv "PATH=$PATH" --property RuntimeMaxSec=1h \
	sh -c "tail --follow --sleep-interval 0.1 --pid $proxy /dev/null; nft delete table ip kube-proxy; nft delete table ip6 kube-proxy"
