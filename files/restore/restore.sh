# The steps of a restore on one host. Its files are in /var/lib/etcd/restore-ID, on the disk of the data directory:
#   new/      the restored data directory, until it replaces the old one
#   old/      the old data directory, and the old configuration as host.tar, to undo the restore; it becomes
#             /var/lib/etcd/aside-ID, and contains a file `unsaved` for as long as its rescue backup is still to be stored
#   swapping  exists from the first change on. It holds "data", or "nothing" if there was no data directory; then
#             "enabled" or "disabled": whether etcd started at boot
#   sealed    exists when the restore has succeeded on every host: after that it is completed, not undone
# While /var/lib/etcd/restoring exists, etcd does not start on this host, not even at boot (see its unit).
# etcd-status.sh reports these files.
# kubeadm has the data in /var/lib/etcd/member, and its manifests decide who starts.
# member.sh, wal-folder.sh and pack.sh come before this.
set -u
umask 077
home=/var/lib/etcd
find_member
part=default.etcd owner=etcd:etcd # of the data
[ "$member_kind" != kubeadm ] || { part=member && owner=$(stat -c %u:%g -- $home/member 2>/dev/null); }
data=$home/$part
own='etc/etcd etc/systemd/system/etcd.service opt/etcd/current' # what a restore may change in addition to the data

# Goes to the folder of a restore. The user etcd can write beside it, and must not make root follow a link or unpack a
# file of his: so the folder must be root's own, and its files are named from within.
enter() { # ID
    restore=$home/restore-$1
    { cd -P -- "$restore" && [ "$(stat -c %u:%a .)" = 0:700 ]; } ||
        give_up "$restore is not the folder of a restore: that belongs to root and has mode 700"
}

revision() { report revision "$(stored_revision "$1")"; } # SECONDS

abandon() { # WHY: gives up before anything has changed
    delete_data "$restore"
    give_up "$1"
}

# The snapshot comes on standard input, for `unpack`.
stage() { # ID SIZE SHA256 LOG PROGRAM ARGUMENTS...; LOG: the folder for the write-ahead log, '' for beside the data
    id=$1 size=$2 sum=$3 log_folder=$4 program=$5
    shift 5
    for each in "$home"/restore-*; do # left by runs that ended before they changed anything
        [ ! -d "$each" ] || [ -e "$each/swapping" ] || delete_data "$each"
    done
    free=$(($(stat -f -c '%a * %S' -- "$home")))
    [ "$free" -gt $((size * 2 + (256 << 20))) ] ||
        give_up "$(size_text "$free") free for $home, $(size_text $((size * 2 + (256 << 20)))) needed to restore beside the old data"
    if [ -n "$log_folder" ]; then # a running etcd stops when the disk of its WAL is full
        existing "$log_folder"
        free=$(($(stat -f -c '%a * %S' -- "$dir")))
        [ "$free" -gt $((256 << 20)) ] || give_up "$(size_text "$free") free for $log_folder, 256.0 MiB needed for another WAL"
    fi
    mkdir -- "$home/restore-$id" || exit 1
    enter "$id"
    mkdir new || exit 1
    trap 'delete_data "$restore"; exit 129' HUP INT TERM PIPE
    if ! unpack >snapshot.db || [ "$(digest <snapshot.db | cut -c1-64)" != "$sum" ]; then
        abandon 'the snapshot arrived damaged, or the disk is full'
    fi
    new=./new/default.etcd
    if ! { said=$("$program" snapshot restore ./snapshot.db --data-dir "$new" "$@" 2>&1) &&
        rm -- snapshot.db && [ -f "$new/member/snap/db" ] && [ -d "$new/member/wal" ] &&
        chown -R "$owner" "$new" && chmod 700 "$new" && { [ $part != member ] || mv "$new/member" ./new; } && sync -f ./new; }; then
        abandon "etcd refuses to restore it: $(echo "$said" | last_words)"
    fi
    [ -z "$log_folder" ] || put_log "$new" "$log_folder" || abandon "its WAL cannot be written to $log_folder"
}

# The next steps are for restore/old_logins.py. The WAL may be where the user etcd can put a link in its place.
first_log=wal/0000000000000000-0000000000000000.wal
enter_staged() { # ID
    enter "$1"
    cd new/$part && { [ $part = member ] || cd member; } || exit 1
}
block() { dd if="$1" iflag=nofollow bs=128K skip="$2" count=1 status=none | base64 -w0; } # FILE NUMBER
write_at() { echo "$3" | base64 -d | dd of="$1" oflag=nofollow conv=notrunc,fsync bs=1 seek="$2" status=none; }

show_staged() { # ID
    enter_staged "$1"
    report size "$(stat -c %s snap/db)"
    report log "$(block $first_log 0)"
    report snap "$(cat snap/*.snap 2>/dev/null | base64 -w0)"
}

send_block() { enter_staged "$1" && block snap/db "$2"; } # ID NUMBER

raise_index() { # ID INDEX PLACE_IN_DATABASE PLACE_IN_LOG, and in base64: FOR_DATABASE FOR_LOG SNAP_FILE
    enter_staged "$1"
    write_at snap/db "$3" "$5" && write_at $first_log "$4" "$6" || exit 1
    [ -n "$7" ] || return 0
    snap=$(printf snap/%016x-%016x.snap 1 "$2")
    mv snap/*.snap "$snap" && echo "$7" | base64 -d >"$snap" && to_disk "$snap" snap
}

bar() { # ID: from here on etcd does not start, not even at boot
    rm -f -- "$home/restoring.new" && (set -C && echo "$1" >"$home/restoring.new") && # not through a link
        to_disk "$home/restoring.new" && mv -fT -- "$home/restoring.new" "$home/restoring" &&
        to_disk "$home" || exit 1
}

# Services that require etcd keep running where systemd allows it. One that is slow to stop must not block a restore,
# and Patroni, which is paused in the restored data, would not start PostgreSQL again.
stop_only_member() {
    remember_dependents restore BoundBy
    if [ -n "$member_unit" ] && ! grep -qsF "$home/restoring" /etc/systemd/system/etcd.service; then
        [ -z "$(member_property FragmentPath)" ] || hold_unit "$member_unit" "$home/restoring"
    fi
    stop_member 100 --job-mode=ignore-dependencies
}

halt() { # ID
    if [ -e "$home/restoring" ]; then
        read -r other <"$home/restoring"
        case $other in "$1" | recover) ;; *) give_up "another restore is under way here: $other" ;; esac
    fi
    bar "$1"
    [ -z "$member_unit" ] || stopped_pid=$(member_property MainPID)
    stop_only_member
    expect_no_etcd
    [ -z "$member_unit" ] || [ "$(member_property Result)" != success ] || report clean_stop "$stopped_pid"
}

swap() { # ID [unsaved]
    enter "$1"
    [ -d new/$part ] || give_up "$restore/new/$part is missing"
    mkdir -p old || exit 1
    present=
    for each in $own; do [ ! -e "/$each" ] && [ ! -L "/$each" ] || present="$present $each"; done
    # shellcheck disable=SC2086 # a list of paths
    tar -C / -cf old/host.tar --files-from /dev/null $present || exit 1
    # The WAL in the old data has no times, and record-times.sh soon deletes these.
    cp -p -- /var/lib/etcdops/times* old 2>/dev/null
    [ -z "${2:-}" ] || : >old/unsaved || exit 1
    to_disk old/* old || exit 1 # before `swapping`, which says that they are complete
    had=nothing boot=disabled
    [ ! -d "$data" ] || had=data
    ! systemctl is-enabled --quiet etcd.service 2>/dev/null || boot=enabled
    echo "$had $boot" >swapping || exit 1
    to_disk swapping . || exit 1
    [ $had = nothing ] || mv -T -- "$data" old/$part || exit 1
    mv -T -- new/$part "$data" || exit 1
    forget_cluster
    ! is_adopted || to_disk "$member_record"
    to_disk "$home" . /etc/etcd
}

# Puts the old data and configuration back, however far `swap` came. It can be interrupted anywhere and repeated.
# If etcd may have run with the restored data, that is set aside and not deleted: clients may have written to it.
undo() { # ID
    restore=$home/restore-$1
    if [ -e "$restore/swapping" ]; then
        enter "$1"
        if [ ! -e "$home/restoring" ]; then : >served && to_disk served . || exit 1; fi
        bar "$1"
        stop_only_member
        read -r had boot <swapping
        if [ -d "$data" ] && { [ "$had" = nothing ] || [ -d old/$part ]; }; then
            delete_data new
            mv -T -- "$data" new || exit 1
        fi
        [ ! -d old/$part ] || mv -T -- old/$part "$data" || exit 1
        rm -f /etc/etcd/identity.json
        # Delete files that did not exist before: with an etcd.conf and no data, etcd would start a new, empty cluster.
        listed=$(tar -tf old/host.tar) || exit 1
        [ "$boot" != disabled ] || systemctl disable --quiet etcd.service 2>/dev/null
        for each in etc/systemd/system/etcd.service etc/etcd/etcd.conf; do
            echo "$listed" | grep -qxF "$each" || rm -f -- "/$each"
        done
        tar -C / -xpf old/host.tar || exit 1
        sync -f /etc/systemd/system && sync -f /etc/etcd && sync -f "$home"
        systemctl daemon-reload
        if [ -e served ] && [ -d new ]; then
            mkdir -p -- "$home/aside-$1-undone" && mv -T -- new "$home/aside-$1-undone/$part" || exit 1
        fi
        rm -f -- swapping
        to_disk . "$home"
    fi
    delete_data "$restore" "$home/restoring"
    [ ! -d "$home" ] || to_disk "$home"
    release_units
    # The API server was stopped with the pod, also where etcd did not run.
    [ "$member_kind" != kubeadm ] || start_member
}

resume() { # ID: `undo`, and start etcd, even if the connection is lost in between
    undo "$1"
    keep_dependents
    start_member && record_action start
}

release() { rm -f -- "$home/restoring" && to_disk "$home" && release_units; } # from here on etcd may start again, also after a power cut

seal() { # ID: on every host before the first `commit`, because that leaves no trace on a host that had no data
    [ -e "$home/restore-$1/swapping" ] || return 0
    enter "$1"
    { : >sealed && to_disk sealed .; } || exit 1
}

set_aside() { # ID
    [ -d "$home/restore-$1" ] || return 0
    enter "$1"
    [ -d old/$part ] || return 0
    mkdir -p old/etc
    [ ! -e old/host.tar ] ||
        tar -C old -xpf old/host.tar --wildcards 'etc/etcd/*.conf' 'etc/etcd/*.json' 2>/dev/null
    sync -f old || exit 1 # the copies, before their archive is deleted
    rm -f old/host.tar
    mv -T -- old "$home/aside-$1" && to_disk . "$home" || exit 1
}

commit() { # ID
    set_aside "$1"
    [ ! -d "$home/restore-$1" ] || rm -f swapping # before `sealed`, which is deleted with the folder
    delete_data "$home/restore-$1" "$home/restoring"
    to_disk "$home"
}

send_old_block() { block "$home/aside-$1/$part/member/snap/db" "$2"; } # ID NUMBER

mark_saved() { # ID
    [ ! -e "$home/aside-$1/unsaved" ] || { rm -- "$home/aside-$1/unsaved" && to_disk "$home/aside-$1"; }
}

drop() { # ID
    [ -d "$home/aside-$1" ] || give_up "there is no $home/aside-$1"
    [ ! -e "$home/aside-$1/unsaved" ] || give_up "$home/aside-$1 has no rescue backup yet; try again"
    delete_data "$home/aside-$1"
}

# One step at a time: after Ctrl-C a step may still run here when the command to undo it arrives.
if [ -d "$home" ]; then
    exec 9<"$home"
    flock -w 100 9 || give_up 'a step of a restore still runs here; try again'
fi
"$@"
