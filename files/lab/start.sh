#!/bin/sh
# The first process of a lab host in Podman or Docker. It prepares the boot, and then
# becomes systemd.
set -eu

# Docker mounts the container's own control group read-only.
[ -w /sys/fs/cgroup ] || mount -o remount,rw /sys/fs/cgroup
# Outside of containers, systemd does this itself. The sandboxes of units rely on it.
mount --make-rshared /

# A container has the boot id of the machine. `inv reboot` would take the host for
# this machine, and could not see that it has booted.
cat /proc/sys/kernel/random/uuid >/run/boot_id
mount --bind /run/boot_id /proc/sys/kernel/random/boot_id

key=/etc/ssh/ssh_host_ed25519_key
if [ ! -s "$key.pub" ]; then
    rm -f "$key"
    ssh-keygen -q -t ed25519 -N '' -f "$key"
fi

exec /sbin/init
