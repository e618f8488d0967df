# Reports whether this host can run the temporary etcd of a replay: its architecture,
# free memory (KiB) and disk (bytes), and its releases. member.sh comes before this.
command -v bash >/dev/null || give_up 'it has no bash, which a replay needs; install it'
report machine "$(uname -m)"
report memory "$(sed -n 's/^MemAvailable: *\([0-9]*\) kB$/\1/p' /proc/meminfo)"
for folder in /var/tmp /var/lib/etcd /opt; do
    [ -d $folder ] && [ -w $folder ] || continue
    mount=$(findmnt -n -o FSTYPE,OPTIONS -T $folder)
    case $mount in tmpfs* | *noexec*) continue ;; esac
    printf 'folder\t%s\t%s\n' $folder "$(($(stat -f -c '%a * %S' $folder)))"
done
find_member
for folder in "$(member_programs)" /opt/etcd/3.*; do
    version=$(ETCD_UNSUPPORTED_ARCH=arm64 "$folder/etcd" --version 2>/dev/null |
        sed -n 's/^etcd Version: //p')
    # Up to 3.5, etcdctl restores snapshots too, and some images have no etcdutl.
    case $version in '') continue ;; 3.[45].*) tool=etcdctl ;; *) tool=etcdutl ;; esac
    [ ! -x "$folder/$tool" ] || printf 'release\t%s\t%s\n' "$version" "$folder"
done
