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

# Prints the paths of a unit's files, and of the settings that they refer to.
unit_files() {
    for directory in $unit_directories; do
        for file in "$directory/$1" "$directory/$1.d/"*.conf; do
            echo "$file"
            sed -nE "s/.*(EnvironmentFile=-?|config.file[= \"']+)([^ \"']+).*/\2/Ip" \
                "$file"
        done
    done
}

# Reads the paths of one etcd's settings. Reports the `member` directories that they
# name, and the listen URLs of each of those and of the unit $1. Also reports the
# certificates in the CA files for clients; in YAML, the peers' file matches too.
report_settings() {
    text=$(while read -r file; do grep -Iv '^ *#' "$file"; done)
    urls=$(printf '%s\n' "$text" |
        grep -oiE "listen.(client|peer).urls[=: \"']+[^[:space:]]+" | tr '\n' ' ')
    report "other_urls$tab$urls" "$1"
    printf '%s\n' "$text" | grep -oiE "(peer.)?trusted.ca.file[=: \"']+/[^ \"';,}]+" |
        grep -iv '^peer' | while read -r setting; do
        path=/${setting#*/}
        pem=$(sed -n '/BEGIN CERTIFICATE/,/END CERTIFICATE/p' "$path" | base64 -w0)
        report "other_ca$tab$path" "$pem"
    done
    # A path may end at a space or contain one, so try both. The default is NAME.etcd.
    for end in ' ' ''; do
        printf '%s\n' "$text" |
            grep -oiE "(data[-_]dir|WorkingDirectory)[=: \"']+/[^$end\"';]+"
    done | while read -r setting; do
        path=/${setting#*/}
        case $setting in
        Working*) readlink -e -- "$path"/*.etcd/member ;;
        *) readlink -e -- "$path/member" ;;
        esac
    done | while read -r path; do report "other_urls$tab$urls" "$path"; done
}

report_installations() {
    for name in $units; do unit_files "$name" | report_settings "$name"; done
    # shellcheck disable=SC2086 # a list of paths
    grep -rliE 'data[-_]dir' $unit_directories /etc/etcd* /etc/default/etcd* \
        /etc/sysconfig/etcd* /etc/kubernetes/manifests |
        while read -r file; do echo "$file" | report_settings ''; done
}

# Prints the `member` directories on this host, with duplicates. Units and configuration
# files give the usual ones. A container's volume, or the directory of an etcd that was
# started by hand, takes a search, which must not be slow on a host with many files.
member_directories() {
    printf '%s\n' "$installations" | cut -f3- | grep '^/'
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
    installations=$(report_installations)
    printf '%s\n' "$installations" | grep .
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
                report "other_urls$tab" "$data"
            fi
        done
}

[ -n "$main_pid" ] || is_adopted || [ -e /etc/etcd/identity.json ] ||
    grep -qs ETCDOPS_STARTED_WITH /etc/etcd/etcd.conf ||
    grep -qs '^# Written by etcdops' /etc/systemd/system/etcd.service ||
    (report_other_etcd) </dev/null 2>/dev/null || :
