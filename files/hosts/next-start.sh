# What the member on this host would find at its next start, and what its process has
# open and runs with now. It only reads. remote/hosts/restart_state.py parses this.
# shellcheck disable=SC2154 # common.sh and member.sh set them

found() { report "start$tab$1" "$2"; }
found_text() { # NAME: standard input, whose last line may lack its end
    while IFS= read -r line || [ -n "$line" ]; do
        report "line${tab}next$tab$1" "$line"
    done
}
property() { # NAME: sets $value to what systemd has said of it, a line for each time
    value='' rest=$newline$unit$newline
    while [ "$rest" != "${rest#*"$newline$1="}" ]; do
        rest=${rest#*"$newline$1="}
        value=${value:+$value$newline}${rest%%"$newline"*}
    done
}

# Sets $settings to the text of all sources of settings, and $sources to their files.
report_settings() {
    settings='' sources='' command_line=''
    if [ -n "$pid" ]; then
        command_line=$(tr '\0' '\n' <"/proc/$pid/cmdline")
        settings=$(environment_of "$pid")
        printf '%s\n' "$command_line" | found_text running_command
        printf '%s\n' "$settings" | grep ^ETCD_ | found_text running_variables
    fi
    [ -z "$member_unit" ] || report_settings_of_unit
    config=$(paths_of 'config' | tail -n 1)
    if [ -f "$member_root$config" ]; then
        sources="$sources $member_root$config"
        settings=$settings$newline$(cat -- "$member_root$config")
        found_text config <"$member_root$config"
    fi
    # shellcheck disable=SC2086 # paths without spaces
    [ -z "$sources" ] ||
        grep -sHiE 'force.new.cluster|unsafe.no.fsync' -- $sources | found_text mentions
}
report_settings_of_unit() {
    printf '%s\n' "$unit" | found_text unit
    systemctl show-environment | grep ^ETCD_ | found_text manager
    settings=$unit
    property EnvironmentFiles # such as: /etc/etcd/etcd.conf (ignore_errors=no)
    for file in $value; do
        [ -f "$file" ] || continue
        sources="$sources $file"
        settings=$settings$newline$(cat -- "$file")
    done
    # shellcheck disable=SC2086 # paths without spaces
    [ -z "$sources" ] || grep -h '^[^#;]' -- $sources | found_text variables
    # systemd reads new drop-ins at the next boot, at the latest
    property FragmentPath
    for file in $value /etc/systemd/system/"$member_unit".d/*.conf \
        /run/systemd/system/"$member_unit".d/*.conf; do
        [ ! -f "$file" ] || sources="$sources $file"
    done
}
paths_of() { # PATTERN: the values of the settings PATTERN-file, in any spelling
    printf '%s\n' "$settings" | grep -v '^ *#' |
        grep -oiE "($1)[-_]file[=: \"']+/[^ \"';]+" | sed 's|^[^/]*||'
}

# PATTERN: the device and inode of each file in $open whose name matches it. They stay
# the same when the file is moved or deleted.
open_inodes() {
    pattern="s|.* \([0-9]*\) -> .*/$1\$|/proc/$pid/fd/\1|p"
    # shellcheck disable=SC2046 # paths without spaces
    set -- $(printf '%s\n' "$open" | sed -n -e '/\/db\.tmp/d' -e "$pattern")
    [ $# = 0 ] || inspect "$pid" stat -L -c '<%d:%i>' -- "$@"
}
# Prints "log" or "database" if a start would not find what the process has open.
lost_files() {
    open=$(inspect "$pid" ls -l "/proc/$pid/fd")
    logs=$(open_inodes '[0-9a-f-]*\.wal[^/]*')
    [ -n "$logs" ] || { echo unseen && return; }
    on_disk=$(stat -L -c '<%d:%i>' -- "$member_wal"/*.wal "$database")
    for inode in $logs; do
        case $on_disk in *"$inode"*) ;; *) echo log ;; esac
    done
    # It may still send an older database to a peer. One must be the one on the disk.
    verdict=''
    for inode in $(open_inodes 'db\([ ._-][^/]*\)\{0,1\}'); do
        case $on_disk in *"$inode"*) verdict='' && break ;; *) verdict=database ;; esac
    done
    echo "$verdict"
    for file in "$member_wal"/*.wal; do # one that was emptied begins with zeros
        beginning=$(od -An -N8 -tx1 -- "$file") || continue
        case $beginning in *[1-9a-f]*) ;; *) echo log ;; esac
    done
}
report_files_in_use() {
    database=$member_data/member/snap/db
    lost=$(lost_files)
    # etcd itself replaces and deletes such files, which takes it a moment
    case $lost in *log* | *database*) sleep 0.5 && lost=$(lost_files) ;; esac
    [ "$lost" = unseen ] || found seen yes
    for what in ${lost#unseen}; do found lost "$what"; done
    ! lacks_raft_snapshot || found lost snapshot
}
# Once the WAL has lost its beginning, etcd before 3.7 reads it from a raft snapshot on.
lacks_raft_snapshot() {
    set -- "$member_wal"/*.wal
    case $1 in */0000000000000000-* | *'*.wal') return 1 ;; esac
    set -- "$member_data"/member/snap/*.snap
    [ ! -e "$1" ] || return 1
    # etcd 3.4 says nothing on aarch64 without this variable
    inspect "$pid" env ETCD_UNSUPPORTED_ARCH=arm64 "/proc/$pid/exe" --version |
        grep -q '^etcd Version: 3\.[0-6]\.'
}

# Whether the settings name another folder with a WAL, while the known one has one, too.
# The member may have run with that copy for weeks.
report_second_log() {
    set -- "$member_wal"/*.wal
    [ -e "$1" ] || return 0
    for folder in $(printf '%s\n' "$settings" | grep -v '^ *#' |
        grep -oiE "(data|wal)[-_]dir[=: \"']+/[^ \"';]+" | sed 's|^[^/]*||'); do
        for log in "$folder" "$folder/member/wal"; do
            set -- "$log"/*.wal
            [ ! -e "$1" ] || same "$log" "$member_wal" || found second_log "$log"
        done
    done
}

report_room() {
    stat -f -c "start${tab}room$tab%a %S %d %c" -- "$member_data/" "$member_wal/"
    for folder in "$member_data" "$member_wal"; do
        [ ! -d "$folder" ] || [ -w "$folder" ] || found read_only "$folder"
    done
}

# The IPv4 addresses at which it is to listen, and that this host does not have
report_foreign_addresses() {
    [ "$(cat /proc/sys/net/ipv4/ip_nonlocal_bind)" = 0 ] || return 0
    [ -r /proc/net/fib_trie ] || return 0
    for address in $(printf '%s\n' "$settings" | grep -iE 'listen.[a-z]*.urls' |
        grep -oE '//[0-9]+(\.[0-9]+){3}:' | tr -d /: | sort -u); do
        case $address in 127.* | 0.0.0.0) continue ;; esac
        grep -q -- "-- $address\$" /proc/net/fib_trie || found foreign "$address"
    done
}

# What its account cannot use. Only our own unit is known to need no more than that.
report_unusable_files() {
    property ExecStart # such as: { path=/usr/local/bin/etcd ; argv[]=...
    program=${value#*path=}
    program=${program%% *}
    case $program in /*) [ -x "$program" ] || found missing "$program" ;; esac
    files=$(paths_of 'cert|key|ca|crl')
    for file in $files; do [ -e "$file" ] || found absent "$file"; done
    ! is_adopted || return 0
    [ -e /etc/systemd/system/etcd.service ] ||
        found missing /etc/systemd/system/etcd.service
    [ -e /etc/etcd/etcd.conf ] || found missing /etc/etcd/etcd.conf
    id -u etcd >/dev/null || found missing 'the account etcd'
    # cluster.unit may give it more rights than its account has
    rights='SupplementaryGroups|AmbientCapabilities'
    ! grep -qsE "^($rights)=" /etc/systemd/system/etcd.service || return 0
    # shellcheck disable=SC2016,SC2046,SC2086 # an inner shell, and several paths
    setpriv --reuid=etcd --regid=etcd --init-groups sh -c 'for file; do
        case $file in /var/lib/etcd/*/member/*) can=-w ;; *) can=-r ;; esac
        [ "$can" "$file" ] || printf "start\tdenied\t%s\n" "$file"
    done' sh $files $(ls -d "$member_wal" "$member_wal"/*.wal "$database")
}

(
    find_member
    unit='' pid=$member_pid
    found data_dir "$member_data_dir"
    found wal_dir "${member_wal_dir:-$member_data_dir/member/wal}"
    found kind "$member_kind"
    is_adopted || [ -e /etc/etcd/identity.json ] || found no_identity yes
    if [ -n "$member_unit" ]; then
        names=ActiveState,MainPID,FragmentPath,ExecStart,Environment,EnvironmentFiles
        unit=$(systemctl show "$member_unit" --property="$names,LoadState")
        property MainPID
        case $unit in *ActiveState=active*) pid=$value ;; esac
    fi
    is_etcd "/proc/$pid" || pid=''
    report_settings
    report_second_log
    [ "$member_kind" != own ] || report_foreign_addresses
    [ -n "$pid" ] || exit 0 # etcd-status.sh says why it does not run
    report_files_in_use
    report_room
    [ -z "$member_unit" ] || report_unusable_files
) </dev/null 2>/dev/null || :
