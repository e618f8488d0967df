# VERSION: copies etcd's binaries out of its container to /opt/etcd/VERSION, as apply.sh
# would unpack them. They are gone with the container just when a restore needs them.
# Reports "lacks" and a program, if the image does not have all.
# shellcheck disable=SC2154 # common.sh and member.sh set them
set -eu
target=/opt/etcd/$1
[ ! -e "$target/archive.sha256" ] || exit 0
[ ! -e "$target" ] || give_up "$target belongs to another installation"
find_member
folder=$(member_programs)
case $1 in 3.4.*) wanted='etcd etcdctl' ;; *) wanted='etcd etcdctl etcdutl' ;; esac
for program in $wanted; do
    [ -x "$folder/$program" ] || { report lacks "$program" && exit 0; }
done
new=$target.etcdops-new
trap 'rm -rf -- "$new"' EXIT
rm -rf -- "$new"
make_folder "$new"
for program in $wanted; do install -m 755 -- "$folder/$program" "$new"; done
# etcd 3.4 says nothing on aarch64 without this variable
ETCD_UNSUPPORTED_ARCH=arm64 "$new/etcd" --version | grep -qxF "etcd Version: $1" ||
    give_up "the etcd of its container does not run on the host, or is not $1"
# in the place of the digest of an archive; it is written last
digest <"$new/etcd" | cut -d ' ' -f 1 >"$new/archive.sha256"
chmod 644 "$new/archive.sha256"
to_disk "$new"/* "$new"
mv -T -- "$new" "$target"
to_disk /opt/etcd
report copied "$target"
