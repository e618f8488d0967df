# What the etcd on this host says about itself and its cluster, through its own endpoint. If it does not serve, also what
# is true of its service: etcdops/formats/etcd/why_down.py finds the reason in that.
#   QUERIES  any of: health status members, all asked at the same time; listens, which is read from the process
#   WAIT     seconds that etcd gets for an answer; on a slow host it gets more
set -u
# Facts about a service that does not serve, as "service", NAME, VALUE.
report_service() {
    find_member
    if [ -z "$member_unit" ]; then
        fact manager "$member_manager"
        ! pods_are_stopped || fact pods_stopped yes
        [ -z "$member_pid" ] || report_process "$member_pid"
        [ "$member_kind" != kubeadm ] || { report_pod_log && report_pod_data; }
        return
    fi
    read_state
    for line in $state; do
        fact "${line%%=*}" "${line#*=}"
        case $line in MainPID=*) pid=${line#*=} ;; esac
    done
    case $state in
    *ActiveState=active*) ;;
    *ActiveState=activating* | *Result=[!s]*)
        report_last_start
        report_assertion
        report_denial
        ;;
    *) ! report_assertion || report_denial ;;
    esac
    if [ -e "/proc/${pid:-0}/fd" ]; then # and does not answer
        report_process "$pid"
        if waits_for_disk "$pid"; then # and so would all that follows
            fact waits_for_disk yes
            return
        fi
        set -- "/proc/$pid/fd"/*
        most=$(sed -n 's/^Max open files *\([0-9]*\).*/\1/p' "/proc/$pid/limits") # '' if there is no limit
        # etcd keeps 150 for itself, and takes no more connections when only they are left
        [ $(($# + 150)) -le "${most:-$(($# + 150))}" ] || fact files "$# of $most"
    fi
    case $(ls -- "$member_data/" "$member_wal/" 2>&1) in
    *'/output error'* | *'I/O error'* | *'needs cleaning'*) fact disk_error yes ;;
    esac
    existing /var/lib/etcd
    fact room "$(stat -f -c '%a %S' "$dir" 2>/dev/null || echo 1 0)" # free blocks, and their size
    for path in /var/lib/etcd "$member_data" "$member_wal"; do # each can be on its own disk
        existing "$path"
        [ -w "$dir" ] || { fact read_only "$path" && break; }
    done
    [ -z "$(find "$member_data/member/old-wal" -name '*.wal' -links 1 2>/dev/null)" ] || fact old_wal yes
    report_database
    # an adopted etcd has its own paths, and needs its drop-ins
    if is_adopted; then report_adopted_data; else report_files_of_service; fi
}
report_process() { # PID
    fact runs yes
    if grep -qsi '^State:.T' "/proc/$1/status"; then
        fact suspended yes
    elif [ -n "${ETCDCTL_USER:-}" ] && [ -n "$QUERIES" ]; then
        # A login needs a quorum, so only a query without one shows whether etcd is hung.
        case $(unset ETCDCTL_USER ETCDCTL_PASSWORD && ask_etcd "$WAIT" endpoint status 2>&1) in
        *'"Status"'* | *etcdserver:* | *auth:*) fact responds yes ;;
        esac
    fi
}
# etcd cannot open a database unless one of its first two pages has bbolt's magic number.
# The page size depends on the host that created the file.
report_database() {
    [ -n "$(find "$member_data/member/snap/db" -size +15k 2>/dev/null)" ] || return 0
    header=$(od -An -tx4 -N 65600 "$member_data/member/snap/db" 2>/dev/null) || return 0
    case $header in *ed0cdaed*) ;; *) fact invalid_database yes ;; esac
}
# A failing container may end at any moment, so use the host's path, if that is the same.
report_pod_data() (
    grep -qsE " (path|hostPath): $member_data_dir/?\$" "$manifests/etcd.yaml" || exit 0
    member_data=$member_data_dir member_wal=$member_data_dir/member/wal
    [ -n "$member_wal_dir" ] || report_adopted_data
    report_database
)
report_adopted_data() {
    # An interrupted takeover may have moved the data here.
    [ -d /var/lib/etcd/default.etcd/member/wal ] || report_lost_data
}
# Sets $state. systemd starts a failing etcd again and again, and each try looks like a
# member that waits for the others. So a new try gets 10 seconds to fail or to be ready.
read_state() {
    state=$(unit_state)
    pauses_left=40
    while has_just_restarted && [ $((pauses_left -= 1)) -ge 0 ]; do
        sleep 0.25
        later_state=$(unit_state)
        # It was still starting when it was asked. A member that is active and has not
        # answered would count as hung.
        case $later_state in *ActiveState=active*) return ;; esac
        state=$later_state
    done
}
unit_state() {
    properties=ActiveState,Result,ExecMainStatus,MainPID
    properties=$properties,NRestarts,ExecMainStartTimestampMonotonic,UnitFileState
    systemctl show "$member_unit" --property="$properties" 2>/dev/null
}
has_just_restarted() {
    case $state in
    *MainPID=0* | *NRestarts=0*) return 1 ;;
    *ActiveState=activating*) ;;
    *) return 1 ;;
    esac
    microseconds=$(echo "$state" | sed -n 's/^ExecMainStartTimestampMonotonic=//p')
    read -r since_boot _ </proc/uptime
    [ $((${since_boot%.*} - ${microseconds:-0} / 1000000)) -lt 10 ]
}
report_assertion() { # the one that has kept the unit from its last start; fails if there is none
    systemctl show --property=AssertResult "$member_unit" 2>/dev/null | grep -qx AssertResult=no || return 1
    assertion=$(systemctl status --full --lines=0 "$member_unit" 2>/dev/null |
        sed -n -e 's/^ *\(Assert.*\) was not met$/\1/p' \
            -e 's/^ *none of the trigger assertions were met$/its guard/p' -e 's/^ *Assert: .* failed .*/unknown/p' | tail -n 1)
    [ -n "$assertion" ] && fact assertion "$assertion"
}
report_denial() { # the last thing that SELinux has denied to etcd, or to systemd on its files, at its last start
    [ -r /var/log/audit/audit.log ] || return 0
    tried=$(TZ=UTC systemctl show "$member_unit" --property=AssertTimestamp --value)
    [ -n "$tried" ] && tried=$(date -d "$tried" +%s 2>/dev/null) || return 0
    denial=$(tail -n 5000 /var/log/audit/audit.log | grep -a 'avc: *denied.*permissive=0' |
        grep -aE 'comm="\(?etcd\)?"|comm="systemd".*[/"](etcd|etcd\.conf|trust\.env|default\.etcd|member|wal|log)[/"]' | tail -n 1)
    denied=${denial#*audit(} # such as 1767225600.123:45): avc: ...
    # systemd may have just begun another try
    [ -z "$denial" ] || [ "${denied%%.*}" -lt $((tried - 10)) ] || fact denial "$denial"
}
waits_for_disk() { # PID: whether one of its threads does in five looks within a second
    threads=$(grep -ls '^State:.D' "/proc/$1/task"/*/status)
    for _ in 1 2 3 4; do
        [ -n "$threads" ] || return 1
        sleep 0.25
        # shellcheck disable=SC2086 # several paths
        threads=$(grep -ls '^State:.D' $threads)
    done
    [ -n "$threads" ]
}
report_lost_data() { # of a member that has joined
    set -- "$member_wal"/*.wal
    if [ -e "$1" ]; then
        return
    elif [ -d "$member_wal" ] || { [ -f "$member_data/member/snap/db" ] && [ ! -L "$member_wal" ]; }; then
        fact lost_log yes
    else
        fact lost_data yes
    fi
}
report_files_of_service() {
    if [ ! -e /etc/systemd/system/etcd.service ] && [ ! -d "$member_wal" ]; then
        fact new yes
        return
    fi
    [ ! -e /etc/etcd/identity.json ] || report_lost_data
    for path in /etc/systemd/system/etcd.service /usr/local/bin/etcd /usr/local/bin/etcdctl /etc/etcd/etcd.conf \
        $(sed -n 's/^ETCD_[A-Z_]*_FILE="\{0,1\}\([^"]*\).*/\1/p' /etc/etcd/etcd.conf 2>/dev/null); do
        [ -e "$path" ] || fact missing "$path"
    done
    for path in "/etc/systemd/system/$member_unit.d"/*.conf; do [ ! -e "$path" ] || fact drop_in "$path"; done
    # The journal often lacks what the guard has said: its process ends too soon.
    ! grep -qs ETCDOPS_STARTED_WITH "/etc/systemd/system/$member_unit.d"/*.conf ||
        grep -qs ETCDOPS_STARTED_WITH /etc/etcd/etcd.conf || fact replaced_conf yes
    release=$(readlink -f /opt/etcd/current)
    [ -x "$release/etcd" ] || [ -z "$(find "$release/etcd" -perm -100 2>/dev/null)" ] || fact noexec yes
    [ ! -d "$release" ] || ! is_overwritten "$release" || fact missing "the program of etcd ${release##*/}"
    id -u etcd >/dev/null 2>&1 || fact missing 'the account etcd'
    path=$(find "$member_data/" "$member_wal/" ! -user etcd -print -quit 2>/dev/null)
    [ -z "$path" ] || fact foreign "$path"
}
# After a fatal error, Go prints the stack of every goroutine: about 1,000 lines on a host with 64 processors.
log_lines=10000
# What was logged since the last starts, without what is no error. Each start begins with a line of systemd.
report_last_start() {
    timeout 5 journalctl --sync 2>/dev/null # on a busy host the journal is written late
    journalctl --unit="$member_unit" --boot --lines=$log_lines --output=cat --no-pager 2>/dev/null | report_errors
}
report_pod_log() { # the same of the last two starts of its container
    for file in $(pod_log_files .log | tail -n 2); do
        # what it has said before its manifest was changed or moved may be corrected
        [ "$(stat -c %Y -- "$file")" -ge "$(stat -c %Z -- "$manifests/etcd.yaml" || echo 0)" ] || continue
        echo 'Starting its container'
        tail -n $log_lines -- "$file" | without_pod_prefix
    done 2>/dev/null | report_errors
}
report_errors() { # of the log on standard input
    journal=$(LC_ALL=C sed -e '/^{"level":"\(info\|debug\)"/d' -e "/^[^ ]*$tab\(info\|debug\)$tab/d" \
        -e "/^$tab/d" -e '/^goroutine /d' -e '/^[^ {]*(.*)$/d' \
        -e '/^created by /d' -e '/^[a-z0-9]* *0x[0-9a-f]*$/d' -e '/^$/d' | tail -n 60)
    fact journal "$(printf %s "$journal" | base64 -w0)"
    port=$(printf '%s\n' "$journal" | sed -n 's/.*listen tcp [^ ]*:\([0-9]*\): bind: address already in use.*/\1/p' | tail -n 1)
    [ -z "$port" ] || report_owner_of "$port"
}
report_owner_of() { # PORT: the unit, or the program, that listens there
    inode=$(sed -n "s/^ *[0-9]*: [0-9A-F]*:$(printf %04X "$1") [0-9A-F:]* 0A \([^ ]* *\)\{5\}\([0-9]*\) .*/\2/p" /proc/net/tcp /proc/net/tcp6 | head -n 1)
    [ -n "$inode" ] || return 0
    owner=
    for each in $(find /proc/[0-9]*/fd -maxdepth 1 -lname "socket:\[$inode\]" 2>/dev/null | cut -d / -f 3); do
        owner=${owner:-$each}
        # What somebody has started in a session may belong to ssh.service, which must not be stopped for that.
        unit=$(sed -n 's|.*/\([^/]*\.service\)$|\1|p' "/proc/$each/cgroup" | head -n 1)
        if [ -n "$unit" ] && [ "$(systemctl show "$unit" --property=MainPID --value)" = "$each" ]; then
            fact port "$1 $unit"
            return
        fi
    done
    [ -n "$owner" ] && read -r program <"/proc/$owner/comm" && fact port "$1 $program (pid $owner)"
}
# What restore.sh has left here, as "restore", STATE, ID.
report_restores() {
    for path in /var/lib/etcd/restore-*; do
        [ ! -e "$path/swapping" ] || report "restore${tab}swapped" "${path##*/restore-}"
        [ ! -e "$path/sealed" ] || report "restore${tab}sealed" "${path##*/restore-}"
    done
    for path in /var/lib/etcd/aside-*; do
        [ ! -e "$path" ] || report "restore${tab}set_aside" "${path##*/aside-}"
        [ ! -e "$path/unsaved" ] || report "restore${tab}unsaved" "${path##*/aside-}"
    done
    [ ! -e /var/lib/etcd/restoring ] || {
        id=$(cat /var/lib/etcd/restoring 2>/dev/null)
        report "restore${tab}blocks" "${id:-unknown}"
    }
    # The file of lock.sh outlives the lock, so check that its process still runs.
    [ ! -r /run/etcdops/owner ] || (
        IFS=$tab read -r holder process _ who _ task _ </run/etcdops/owner
        case $task in restore | recover | restore-undo)
            ! grep -qsaF -- "$holder" "/proc/$process/cmdline" ||
                report "restore${tab}running" "$task by $who" ;;
        esac
    )
}
fact() { report "service$tab$1" "$2"; }
# SECONDS WORDS ...: etcdctl counts these seconds itself, once it has started. If it
# must be killed, that says nothing about etcd.
ask_etcd() {
    seconds=$1 limit=$(($1 + 30))
    shift
    # shellcheck disable=SC2086 # words, on purpose
    timeout -k 1 "$limit" $CLIENT --write-out=json \
        --dial-timeout="${seconds}s" --command-timeout="${seconds}s" "$@"
    case $? in
    124 | 137) echo 'etcdctl did not finish: the host is too slow or too busy' >&2 ;;
    esac
}
ask_all() { # SECONDS
    for query in $QUERIES; do
        case $query in
        health) words='endpoint health' ;;
        status) words='endpoint status' ;;
        members) words='member list' ;;
        *) continue ;;
        esac
        # shellcheck disable=SC2086 # words, on purpose
        ask_etcd "$1" $words >"$answers.$query" 2>"$answers.$query.err" &
    done
    wait
}
# If etcd does not answer, etcdctl ends after WAIT seconds and the time for its own
# start. That is a few hundredths of a second, unless the host is slow. Then etcd is
# slow, too, so it is asked again: with WAIT more for each second of that start.
ask_patiently() {
    read -r asked _ </proc/uptime # such as 350735.47
    ask_all "$WAIT"
    read -r answered _ </proc/uptime
    hundredths=$((${answered%.*}${answered#*.} - ${asked%.*}${asked#*.}))
    late=$((hundredths / 100 - WAIT))
    [ "$late" -gt 0 ] && grep -q 'context deadline exceeded' "$answers".* || return 0
    ask_all $((WAIT * (late < 4 ? late + 1 : 5)))
}
CLIENT=${CLIENT:-etcdctl}
[ -x "$(command -v "${CLIENT%% *}")" ] || QUERIES=
[ "${pid:-0}" != 0 ] || QUERIES=
report_restores
[ -z "${member_manager:-}" ] || report manager "$member_manager"
[ ! -e /usr/local/lib/etcdops/metrics ] || report metrics exported
if [ -n "$QUERIES" ]; then
    umask 077
    answers=/run/etcdops.$$ # only root can write there
    trap 'rm -f -- "$answers".*' EXIT
    trap 'exit 129' HUP INT TERM PIPE
    : >"$answers.err" || exit 1
    export GOGC=off GOMAXPROCS=1 # for short answers, etcdctl then takes a quarter less processor time
    for query in $QUERIES; do
        case $query in
        listens) report_variables ETCD_LISTEN_ "answer${tab}listens" ;;
        esac
    done
    ask_patiently
    set --
    for query in $QUERIES; do
        [ ! -e "$answers.$query" ] ||
            set -- "$@" "key=answer$tab$query" "$answers.$query" "key=complaint$tab$query" "$answers.$query.err"
    done
    [ $# = 0 ] || report_files "$@"
fi
[ -n "${answers:-}" ] && { [ ! -e "$answers.health" ] || grep -q '"health":true' "$answers.health"; } || report_service
