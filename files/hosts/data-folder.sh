# `data_dir` of config.yaml. etcd and all scripts have the data in /var/lib/etcd. If it is to be in another folder, a unit
# mounts that there, and etcd.service does not start without it.
mount_unit=/etc/systemd/system/var-lib-etcd.mount

data_folder() { # prints the folder that /var/lib/etcd is now
    folder=$(sed -n -e '1{' -e '/^# Written by etcdops/!q' -e '}' -e 's/^What=//p' "$mount_unit" 2>/dev/null) # not an operator's own
    if [ -n "$folder" ] && same "$folder" /var/lib/etcd; then echo "$folder"; else echo /var/lib/etcd; fi
}

# Compares the folder with FOLDER, where the data should be. Sets disk to what tells the free space for the data, and data
# to FOLDER's data directory if that can be mounted. Reports what is in the way.
look_at_data_folder() {
    folder=/var/lib/etcd disk=$data also=lost+found
    [ ! -e "$mount_unit" ] || folder=$(data_folder)
    [ "$folder" = /var/lib/etcd ] || report data_folder "$folder"
    [ "$FOLDER" != "$folder" ] || return 0
    disk=$FOLDER/default.etcd
    if [ -n "$(ls -d "$data/member" /var/lib/etcd/restor* 2>/dev/null)" ]; then
        report misplaced "$folder"
    else
        data=$disk also=default.etcd # somebody may have copied the data there
    fi
    [ "$FOLDER" != /var/lib/etcd ] || return 0
    [ "$folder" != /var/lib/etcd ] || ! grep -q ' /var/lib/etcd ' /proc/self/mountinfo || report in_the_way /var/lib/etcd
    # An adopted etcd may have its data there already.
    other=$(find -H "$FOLDER" -mindepth 1 -maxdepth 1 ! -name lost+found ! -name 'aside-*' ! -name $also \
        ! \( -name member -type f \) \
        ! -path "$member_data_dir/member" ! -path "$member_wal_dir" -print -quit 2>/dev/null)
    [ -z "$other" ] || report in_the_way "$other"
}

move_data_folder() { # FOLDER UNIT: from now on /var/lib/etcd is this folder, which UNIT mounts there, or it is itself
    expect_no_etcd
    name=${mount_unit##*/}
    if [ -e "$mount_unit" ]; then
        systemctl disable --quiet --now "$name" || give_up "$(data_folder) cannot be unmounted from /var/lib/etcd"
        rm -f -- "$mount_unit"
        sync -f -- "${mount_unit%/*}"
        systemctl daemon-reload
    fi
    [ "$1" != /var/lib/etcd ] || return 0
    # The mount would hide what is there, such as data that was set aside.
    [ -z "$(ls -A /var/lib/etcd 2>/dev/null)" ] || mv -T -- /var/lib/etcd "/var/lib/etcd.old-$(date -u +%Y%m%dT%H%M%SZ)"
    make_labelled_folder "$1"
    install -d -m 700 -o etcd -g etcd -- /var/lib/etcd "$1" "$1/default.etcd" # the unit asserts that the last exists
    to_disk /var/lib "$1" "$1/default.etcd"
    install -m 644 -- "$2" "$mount_unit"
    to_disk "$mount_unit" "${mount_unit%/*}" # an empty unit, as a power cut may leave it, would mount nothing
    systemctl daemon-reload
    systemctl enable --quiet "$name"
    sync -f -- "${mount_unit%/*}"
    systemctl start "$name" || give_up "$1 cannot be mounted at /var/lib/etcd: $(systemctl show "$name" --property=Result --value)"
}
