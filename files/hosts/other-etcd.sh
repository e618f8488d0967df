# Finds the data of stopped etcd installations that etcdops did not deploy or adopt. A
# deploy would serve an empty cluster at their address. This runs after host-facts.sh.
# shellcheck disable=SC2154 # common.sh and host-facts.sh set the variables

unit_directories='/etc/systemd/system /usr/local/lib/systemd/system
    /usr/lib/systemd/system /lib/systemd/system'

# Prints the names of the units that run an etcd server.
etcd_units() {
    # shellcheck disable=SC2086 # a list of paths
    grep -rlE --include='*.service' "^ExecStart=([^ ]*|.*bin)/etcd([ \"']|\$)" \
        $unit_directories | while read -r path; do
        grep -qE '/etcd +(gateway|grpc-proxy)' "$path" || echo "${path##*/}"
    done | sort -u
}

# Prints the `member` directories on this host, with duplicates. Units and configuration
# files give the usual ones. A container's volume, or the directory of an etcd that was
# started by hand, takes a search, which must not be slow on a host with many files.
member_directories() {
    # shellcheck disable=SC2086 # a list of paths
    grep -rhoiE "data[-_]dir[=: \"']+/[^ \"';]+" $unit_directories \
        /etc/etcd* /etc/default/etcd* /etc/sysconfig/etcd* |
        sed -e 's|^[^/]*||' -e 's|/*$|/member|'
    disks=$(sed -nE 's/^[^ ]+ ([^ ]+) (ext[234]|xfs|btrfs|zfs|f2fs) .*/\1/p' \
        /proc/self/mounts)
    for depth in 3 10; do
        # shellcheck disable=SC2086 # a list of paths
        timeout 5 find -H /var/lib/etcd /var/lib $disks / -xdev -maxdepth $depth \
            \( -name '*.old' -o -name 'etcd.old-*' -o -name 'aside-*' \
            -o -name 'restore-[0-9]*' -o -name 'etcdops-*' -o -name .etcdops \
            -o -name .snapshots -o -path /usr/share -o -path /usr/lib \) -prune \
            -o -type d -name member -exec printf '%s\n' {} \;
    done
}

report_other_etcd() {
    units=$(etcd_units)
    for name in $units; do report other_unit "$name"; done
    member_directories | while read -r path; do readlink -e -- "$path"; done | sort -u |
        while read -r path; do
            # A running etcd locks its database. The port check covers that case.
            [ -f "$path/snap/db" ] || continue
            flock --nonblock --shared "$path/snap/db" true || continue
            if ! same "$path" "$data/member"; then
                # Only a WAL that is short and complete can show that it was never used.
                wal=$(head -c 65536 "$path/wal/0000000000000000-0000000000000000.wal" |
                    base64 -w0)
                report "other_data$tab$wal" "$path"
            elif [ -n "$units" ] || [ -e /etc/etcd/etcd.conf ]; then
                report "other_data$tab" "$data" # the RPM uses our data directory
            fi
        done
}

[ -n "$main_pid" ] || is_adopted || [ -e /etc/etcd/identity.json ] ||
    grep -qs ETCDOPS_STARTED_WITH /etc/etcd/etcd.conf ||
    grep -qs '^# Written by etcdops' /etc/systemd/system/etcd.service ||
    (report_other_etcd) </dev/null 2>/dev/null || :
