#!/bin/sh
# The first process of a Laptop (laptop.py), in new namespaces: sets up an ordinary
# user with a copy of the project. All of it is in memory, and ends with this process.
set -eu
project=$1 archive=$2
shift 2 # the others are folders above Python that only root may enter

# An overlay lets us change a folder for these namespaces alone.
own_copy() {
    mkdir -p "/run/layers$1/upper" "/run/layers$1/work"
    layers="lowerdir=$1,upperdir=/run/layers$1/upper,workdir=/run/layers$1/work"
    mount -t overlay -o "$layers" overlay "$1"
}

umask 022
ip link set lo up
mount -t tmpfs -o mode=755 tmpfs /run
mount -t tmpfs tmpfs /dev/shm

# cgroup v2 alone, also on a machine that has both versions
mount -t sysfs sysfs /sys
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mkdir /sys/fs/cgroup/session
echo 0 >/sys/fs/cgroup/session/cgroup.procs

# Podman without root needs this device, which some machines keep for root.
mknod -m 666 /run/tun c 10 200
mount --bind /run/tun /dev/net/tun

own_copy /etc
rm -f /etc/resolv.conf # may be a link into /run
echo 'nameserver 127.0.0.1' >/etc/resolv.conf
groupadd --force docker
useradd --no-log-init --home-dir "$HOME" --groups docker laptop

mkdir -p "$HOME/run" "$HOME/etcdops/.venv" "$HOME/.cache/etcdops-lab/releases"
cp "$archive" "$HOME/.cache/etcdops-lab/releases"
cd "$project"
cp -a inv tasks.py requirements.lock dev etcdops files templates "$HOME/etcdops"
# Podman 4.3 would take vfs, which copies the whole image for each step and host.
mkdir -p "$HOME/.config/containers"
printf '[storage]\ndriver = "overlay"\n' >"$HOME/.config/containers/storage.conf"
# At a login, systemd gives the user a control group in the same way.
chown -R laptop: "$HOME" /sys/fs/cgroup
mount --bind -o ro .venv "$HOME/etcdops/.venv"
for folder; do
    own_copy "$folder"
done

echo ready
# until the test closes our input, or is killed; a shell that waits collects orphans
cat >/dev/null
