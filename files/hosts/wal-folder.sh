# `wal_dir` of config.yaml: the write-ahead log is on another disk than the data. Each data directory has a folder of its
# own there, and a link to that: member/log. So the WAL goes with the data directory when that is renamed. member/wal,
# where everybody looks for the WAL, leads through the link. etcd itself uses the first, because it replaces its last part.
link_log() { # DATA LOG: the WAL of this data directory is in the folder LOG
    ln -sfnT -- "$2" "$1/member/log" && ln -sfnT -- log/wal "$1/member/wal" && chown -hR etcd:etcd -- "$1" "$2" &&
        sync -f -- "$2" && to_disk "$1/member"
}
put_log() { # DATA FOLDER: the WAL of this data directory moves to a new folder in FOLDER
    log=$2/etcd-$(date -u +%Y%m%dT%H%M%SZ)
    make_labelled_folder "$2" && mkdir -- "$log" && mkdir -p -- "$1/member" || return 1
    ln -sfnT -- "$log" "$1/member/log" || return 1 # before the WAL moves, so that delete_data finds a part of it, too
    if [ -d "$1/member/wal" ] && [ ! -L "$1/member/wal" ]; then mv -T -- "$1/member/wal" "$log/wal" || return 1; fi
    rm -rf -- "$1/member/old-wal" # of record-times.sh, which now has it beside the WAL
    link_log "$1" "$log"
}
erase() { # PATH: deletes it durably, if it exists
    [ -e "$1" ] || [ -L "$1" ] || return 0
    rm -rf -- "$1" && to_disk "${1%/?*}/"
}
delete_data() { # FOLDER ...: deletes them, with the WALs of the data directories in them
    for folder; do
        [ ! -d "$folder" ] || find "$folder" -path '*/member/log' -type l | while read -r link; do
            log=$(readlink "$link")
            [ "$log" != "$(readlink /var/lib/etcd/default.etcd/member/log)" ] || continue # of a copy of the member's data
            case $log in */etcd-????????T??????Z | */etcd-takeover) erase "$log" ;; esac
        done
        erase "$folder"
    done
}
