# What etcdops has on this host besides the member, which clean-host.sh removes.
# data-folder.sh and wal-folder.sh come before this.
#   $1  list | uninstall | delete-data
#   $2  data_dir of config.yaml   $3  the folder of the scheduled backups
#   $4  the name of the cluster   $5  its members' ://HOST:PORT, one on each line
set -eu
data_dir=$2 backups=$3 cluster=$4 members=$5

present() { # PATH ...: prints those that exist
    for path; do
        if [ -e "$path" ] || [ -L "$path" ]; then printf '%s\n' "$path"; fi
    done
}
has_own_mount() { grep -qs '^# Written by etcdops' "${mount_unit:?}"; }

# The binaries come last, so that no link is left without them.
installed() {
    for link in /usr/local/bin/etcd /usr/local/bin/etcdctl /usr/local/bin/etcdutl; do
        case $(readlink "$link") in /opt/etcd/current/*) echo "$link" ;; esac
    done
    [ ! -L /opt/etcd/current ] || echo /opt/etcd/current
    for digest in /opt/etcd/*/archive.sha256; do
        [ ! -d "${digest%/*}/before-etcdops" ] || continue # shared; see apply.sh
        [ -L "${digest%/*}" ] || [ ! -f "$digest" ] || echo "${digest%/*}"
    done
}

# The data that no member uses. move_data_folder creates etcd.old-*.
unused_data() {
    present "$data_dir"/aside-* "$data_dir"/restore-* /var/lib/etcd.old-????????T??????Z
    same "$data_dir" /var/lib/etcd ||
        present /var/lib/etcd/aside-* /var/lib/etcd/restore-*
}

is_foreign() { # DIRECTORY: it has backups, or the data of a cluster with another name
    [ -z "$(find "$1" -name '*Z-r[0-9]*.json' -print -quit)" ] || return 0
    find "$1" -name identity.json -exec grep -h '"cluster":' {} + |
        grep -qvF "\"cluster\": \"$cluster\""
}

old_data() {
    unused_data | while read -r path; do is_foreign "$path" || echo "$path"; done
}

# A store has files of the same names, and may be mounted there. Only the control
# machine writes manifests with an entry or a hash.
is_store() {
    for marker in "$backups"/*.keep; do
        [ ! -e "$marker" ] && [ ! -L "$marker" ] || return 0
    done
    for marker in .gitignore timelines log folder; do
        [ ! -e "$backups/$marker" ] || return 0
    done
    grep -qsE '"entry":|"hash": [0-9]|"encrypted": true' "$backups"/*Z-r[0-9]*.json
}

manifests() { present "$backups/$cluster"-????????T??????Z-r[0-9]*.json; }

# The manifests of our scheduled backups. A cluster of the same name may share the
# directory, so the members in a manifest decide whose it is.
scheduled_backups() {
    is_store || manifests | while read -r path; do
        ! grep -qF -- "$members" "$path" || echo "$path"
    done
}

remove_if_empty() { for folder; do rmdir -- "$folder" 2>/dev/null || :; done; }

# An etcd of a package, or one that was adopted, has brought the account itself.
has_own_account() {
    getent passwd etcd | grep -q ':/var/lib/etcd:/usr/sbin/nologin' &&
        [ ! -d /etc/etcd/adopted ] &&
        [ ! -e /usr/bin/etcd ]
}

case $1 in
list)
    installed | while read -r path; do report installed "$path"; done
    ! has_own_mount || report installed "$mount_unit"
    old_data | while read -r path; do report data "$path"; done
    [ -z "$(scheduled_backups)" ] || report backups "$backups"
    unused_data | while read -r path; do
        ! is_foreign "$path" || report foreign "$path"
    done
    [ "$(manifests)" = "$(scheduled_backups)" ] || report foreign "$backups"
    [ ! -d /etc/etcd ] || report other /etc/etcd
    ! has_own_account || report account etcd
    ;;
uninstall)
    expect_no_etcd
    rm -f /var/lib/etcd/restoring # of a run that has saved the data of this member
    remove_if_empty /var/lib/etcd/restore-* /etc/systemd/system/etcd.service.d
    ! has_own_mount || move_data_folder /var/lib/etcd ''
    installed | while read -r path; do rm -rf -- "$path"; done
    rm -rf /opt/.etcdops.???????? # left by an interrupted apply.sh; it may hold keys
    remove_if_empty /opt/etcd /var/lib/etcd /usr/local/lib/etcdops
    systemctl reset-failed etcdops-times.service 2>/dev/null || :
    ;;
delete-data)
    # destroy can store only what is in /var/lib/etcd, but not what is in an unmounted
    # data_dir or in etcd.old-*.
    old_data | while read -r path; do
        for marker in "$path/unsaved" "$path"/aside-*/unsaved; do
            [ ! -e "$marker" ] || give_up "${marker%/*} has no rescue backup;" \
                "see docs/backup.md#delete-old-data-directories"
        done
    done
    old_data | while read -r path; do delete_data "$path"; done
    scheduled_backups | while read -r path; do
        rm -f -- "${path%.json}.db" "$path"
    done
    remove_if_empty /var/lib/etcd "$backups"
    ! has_own_account || userdel etcd
    ;;
esac
[ "$1" = list ] || for path in /etc /opt /usr/local /var/lib/etcd "$backups"; do
    existing "$path"
    sync -f -- "${dir:?}" || [ "$path" = "$backups" ] # a share may deny root access
done
