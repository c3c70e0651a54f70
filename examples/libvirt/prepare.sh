#!/bin/sh
# Prepares Debian 13's libvirt for `connect: qemu:///system`. Run it as root. It applies to all of that daemon's machines.
set -eu
# Only root can enter a lab's directory.
grep -qx 'user = "root"' /etc/libvirt/qemu.conf || echo 'user = "root"' >>/etc/libvirt/qemu.conf
# libvirt leaves the base disk and the credentials out of a machine's AppArmor profile.
mkdir -p /etc/apparmor.d/abstractions/libvirt-qemu.d
cat >/etc/apparmor.d/abstractions/libvirt-qemu.d/regent <<-end
	/var/lib/regent/store/* rk,
	/var/lib/regent/labs/*/nodes/*/credentials/* r,
end
systemctl restart libvirtd
