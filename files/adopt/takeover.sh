# Replaces the etcd that `inv adopt` found on this host by ours, with the same data. The old one is stopped, and its
# configuration is kept in /etc/etcd/adopted. This can be interrupted anywhere and repeated: /etc/etcd/adopted.conf is
# moved last. apply.sh, which comes after this, calls the functions.
kept=/etc/etcd/adopted
keep() { # FILE ...: copies files that will be replaced or removed, with their paths
    for file; do
        case $file in *.etcdops-new) continue ;; esac # ours, which apply.sh is about to rename
        if [ ! -f "$file" ] || [ -e "$kept$file" ]; then continue; fi
        mkdir -p -- "$kept${file%/*}"
        cp -p -- "$file" "$kept$file.new"
        to_disk "$kept$file.new"
        mv -T -- "$kept$file.new" "$kept$file"
    done
}
reachable() { # gives up if the data cannot be renamed to its new place
    for link in "$new" "$data/member" "$data/member/wal" "$data/member/snap"; do # chown -R does not follow them
        [ ! -L "$link" ] || [ "$(readlink "$link")" = log/wal ] || give_up "$link is a symlink" # ours, see wal-folder.sh
    done
    if [ ! -d "$data/member" ] || same "$data" "$new"; then return; fi
    [ ! -e "$new/member" ] || give_up "there is data in $data and in $new"
    make_labelled_folder "${new%/*}"
    install -d -m 700 -- "$new"
    [ "$(stat -c %d -- "$data/member")" = "$(stat -c %d -- "$new")" ] ||
        give_up "$data is not on the file system of $new"
}
take_over_log() { # LOG DATA: a write-ahead log that is not in its data directory stays on its disk
    own=$1/etcd-takeover
    to=$own/wal
    [ "$(stat -c %d -- "$1")" != "$(stat -c %d -- "$2/member")" ] || to=$2/member/wal.moved
    for file in "$1"/*.wal "$1"/*.tmp; do
        [ ! -f "$file" ] || { mkdir -p -- "$to" && mv -- "$file" "$to"; }
    done
    if [ -L "$2/member/wal" ] || [ ! -d "$to" ]; then return; fi # done by a run that was interrupted later
    [ ! -e "$2/member/wal" ] || mv -T -- "$2/member/wal" "$2/member/wal.old" # from before wal-dir was set
    if [ "$to" != "$own/wal" ]; then
        mv -T -- "$to" "$2/member/wal"
    else
        chown etcd:etcd -- "$1"
        link_log "$2" "$own"
    fi
}
forward_to_etcd() { # NAME ...: keeps the old unit's names valid for the services that require them
    for name; do
        [ "$name" != etcd.service ] || continue
        rm -f -- "/etc/systemd/system/$name"
        printf '%s\n' '# Written by etcdops for the services that require this unit, which etcd.service has replaced.' \
            '[Unit]' Requires=etcd.service After=etcd.service \
            '[Service]' Type=oneshot RemainAfterExit=yes ExecStart=/bin/true >"/etc/systemd/system/$name"
        chmod 644 -- "/etc/systemd/system/$name"
    done
}
take_over() { # FOLDER, which is /var/lib/etcd or will be mounted there
    find_member
    unit=${member_unit:-etcd.service} # a container has none
    data=$member_data_dir new=$1/default.etcd
    fragment=$(systemctl show "$unit" --property=FragmentPath --value)
    drop_ins=$(unit_list "$unit" DropInPaths | tr ' ' '\n' | grep -F -e "/etc/systemd/system/$unit.d/" -e "/run/systemd/system/$unit.d/" |
        grep -vF /zz-etcdops || :) # ours, from a run that was interrupted
    make_folder /var/lib/etcd
    reachable
    [ "$member_kind" != kubeadm ] || stop_container # see leave-kubeadm.sh
    install -d -m 700 -- "$kept"
    # shellcheck disable=SC2086 # paths without spaces
    keep "$fragment" $drop_ins /etc/etcd/*.conf /etc/etcd/ssl/ca.pem /etc/systemd/system/etcd.service \
        /usr/local/bin/etcd /usr/local/bin/etcdctl /usr/local/bin/etcdutl
    for each in /etc/etcd/ssl/*.etcdops-new; do keep "${each%.*}"; done # no needless copy of a CA key
    required_names=
    [ -z "$(dependents)$(waiting_dependents any)" ] || required_names=$(unit_list "$member_unit" Names)
    remember_dependents task
    for each in "$unit" etcd.service; do
        [ "$(systemctl show "$each" --property=LoadState --value)" != not-found ] || continue
        hold_unit "$each" "/proc/$$" # until this script ends, even if it is killed
        stop_unit "$each" 600
    done
    systemctl disable --quiet "$unit" 2>/dev/null || :
    # shellcheck disable=SC2086 # paths without spaces
    [ -z "$drop_ins" ] || rm -f -- $drop_ins # they would also change our unit
    case $unit:$fragment in # the old unit must not start again: its data has moved
    etcd.service:* | *:) ;;
    *:/etc/systemd/system/*) rm -f -- "$fragment" ;;
    *) systemctl mask --quiet "$unit" ;;
    esac
    # shellcheck disable=SC2086 # a list of words
    forward_to_etcd $required_names
    [ ! -d "$data/member" ] || same "$data" "$new" || mv -T -- "$data/member" "$new/member"
    # etcd needs a folder of this name. So a unit or a pod that names the old place cannot start an empty member there.
    [ ! -d "$data" ] || [ -e "$data/member" ] || echo "etcdops has moved this folder to $new" >"$data/member"
    [ -z "$member_wal_dir" ] || take_over_log "$member_wal_dir" "$new"
    chown -R etcd:etcd -- "$new"
    chmod 700 -- "$new"
    # /opt/etcd is about to be opened for its binaries. Other files in a private data directory stay private.
    if [ "$data" = /opt/etcd ] && [ -n "$(find -H /opt/etcd -maxdepth 0 ! -perm -001)" ]; then
        for each in /opt/etcd/* /opt/etcd/.[!.]*; do
            [ ! -e "$each" ] || [ -L "$each" ] || [ -e "$each/archive.sha256" ] || chmod o= -- "$each"
        done
    fi
    # Our link is about to take this name.
    [ ! -L /opt/etcd/current.etcdops-new ] || [ ! -e /opt/etcd/current ] || [ -e /opt/etcd/current/archive.sha256 ] ||
        mv -T -- /opt/etcd/current /opt/etcd/current.before-etcdops
}
taken_over() {
    sync -f /etc /var/lib/etcd
    mv -T -- "$member_record" "$kept/adopted.conf"
    to_disk "$kept" /etc/etcd
    release_units
}
