#!/bin/sh
# Runs a command on what looks like a new Ubuntu 24.04 to the lab: Ubuntu's os-release,
# no apt source with Debian, no key of Debian, no image and no lists of an earlier lab.
# The programs are still those of this machine.
#
#     unshare --mount ubuntu.sh FOLDER COMMAND...
#
# FOLDER has apt.conf, with the settings that apt needs to reach a mirror, and status,
# the dpkg database.
set -eu
cd "$1"
shift

# Ubuntu 24.04 offers Debian's keys as a package. It has those of Debian 12, not 13.
keyrings=usr/share/keyrings
mkdir -p package/DEBIAN "package/$keyrings" archive
cat "/$keyrings/debian-archive-bookworm-automatic.gpg" \
    "/$keyrings/debian-archive-bookworm-stable.gpg" \
    >"package/$keyrings/debian-archive-keyring.gpg"
cat >package/DEBIAN/control <<'END'
Package: debian-archive-keyring
Version: 2023.4ubuntu1
Architecture: all
Maintainer: nobody
Description: the keys of the Debian archive
END
dpkg-deb --build package archive/keyring.deb
{
    cat package/DEBIAN/control
    echo 'Filename: keyring.deb'
    echo "Size: $(wc -c <archive/keyring.deb)"
    echo "SHA256: $(sha256sum <archive/keyring.deb | cut -d ' ' -f 1)"
} >archive/Packages

cat >os-release <<'END'
PRETTY_NAME="Ubuntu 24.04.3 LTS"
NAME="Ubuntu"
VERSION_ID="24.04"
VERSION_CODENAME=noble
ID=ubuntu
ID_LIKE=debian
END
mount --bind os-release /etc/os-release

# All that apt, dpkg and the lab write from here on is gone with this namespace.
for folder in /etc/apt "/$keyrings" /var/lib/apt /var/lib/dpkg /var/cache/apt /var/log \
    /var/cache/etcdops-lab/images /var/cache/etcdops-lab/apt; do
    mkdir -p "$folder"
    mount -t tmpfs -o mode=755 tmpfs "$folder"
done
mkdir /etc/apt/apt.conf.d /etc/apt/preferences.d /etc/apt/trusted.gpg.d /var/log/apt
cp apt.conf /etc/apt/apt.conf
echo "deb [trusted=yes] file:$PWD/archive ./" >/etc/apt/sources.list
cp status /var/lib/dpkg/status

exec "$@"
