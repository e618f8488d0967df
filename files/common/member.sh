# Who runs the member on this host, where its data, programs and log are, and how it
# stops and starts. Other scripts ask here, and do not read the record of `inv adopt`.
# etcdops/formats/etcd/runtime.py is its counterpart. static-pods.sh comes before this.
# shellcheck disable=SC2034 # other scripts use what find_member sets
member_record=/etc/etcd/adopted.conf

# Sets these. It normally starts no process, because nearly every script calls it.
#   member_kind      own, adopted (a unit of somebody else), kubeadm or container
#   member_unit      its unit, whose journal has its log; '' in a container
#   member_manager   the tool that runs its container; '' for a unit
#   member_pid       the process in its container; '' for a unit, or while none runs
#   member_root      the folder that this process sees as /
#   member_data_dir  its data, as etcd names it
#   member_wal_dir   its write-ahead log, as etcd names it; '' if that is with the data
#   member_data, member_wal   the same two, as this host reaches them
find_member() {
    member_kind=own member_unit=etcd.service member_manager=''
    member_data_dir=/var/lib/etcd/default.etcd member_wal_dir=''
    member_pid='' member_root=''
    [ ! -e "$member_record" ] || read_member_record
    [ -z "$member_manager" ] || find_container
    member_data=$member_root$member_data_dir
    member_wal=$member_root${member_wal_dir:-$member_data_dir/member/wal}
}
read_member_record() {
    member_unit=''
    while IFS= read -r member_line; do
        case $member_line in
        UNIT=*) member_unit=${member_line#*=} ;;
        MANAGER=*) member_manager=${member_line#*=} ;;
        DATA_DIR=*) member_data_dir=${member_line#*=} ;;
        WAL_DIR=*) member_wal_dir=${member_line#*=} ;;
        esac
    done <"$member_record"
    case $member_manager in
    '') member_kind=adopted ;;
    kubeadm) member_kind=kubeadm ;;
    *) member_kind=container ;;
    esac
}
find_container() {
    for member_process in /proc/[0-9]*; do
        is_etcd "$member_process" || continue
        # shellcheck disable=SC3013 # dash, bash and busybox know -ef
        [ ! "$member_process/root" -ef / ] || continue
        # another container may have an etcd of its own
        [ -d "$member_process/root$member_data_dir/member" ] || continue
        survives_start "$member_process" || continue
        member_pid=${member_process#/proc/} member_root=$member_process/root
        return
    done 2>/dev/null
    return 0
}
# /proc/PID: gives a new process a second or two to fail. In a crash loop, the member's
# files would otherwise vanish from under $member_root while a script reads them.
survives_start() {
    read -r member_stat <"$1/stat" && read -r member_uptime _ </proc/uptime || return 0
    # shellcheck disable=SC2086 # field 22 is the start time, in hundredths of a second
    set -- "$1" $member_stat
    case $((${member_uptime%.*} - ${23} / 100)) in 0) sleep 2 ;; 1) sleep 1 ;; esac
    [ -e "$1/root/" ]
}

# All that follows needs find_member.

is_adopted() { [ "$member_kind" != own ]; }
member_setting() { sed -n "s/^$1=//p" "$member_record"; } # NAME, of an adopted one
member_file() { # NAME of a path, such as TRUSTED_CA: as this host reaches it
    printf '%s\n' "$member_root$(member_setting "$1")"
}
unit_property() { systemctl show --property="$2" --value -- "$1"; } # UNIT NAME
member_property() { systemctl show "$member_unit" --property="$1" --value; }

member_runs() {
    if [ -z "$member_unit" ]; then
        [ -n "$member_pid" ]
    else
        [ "$(member_property MainPID)" != 0 ]
    fi
}

member_token() { # of the cluster that it was set up for
    if is_adopted; then
        member_setting TOKEN
    else
        sed -n 's/^ETCD_INITIAL_CLUSTER_TOKEN="\(.*\)"$/\1/p' /etc/etcd/etcd.conf
    fi
}

# Prints the folder with its programs. Those of an adopted member are known only while
# it runs.
member_programs() {
    is_adopted || { echo /opt/etcd/current && return; }
    set -- "${member_pid:-$(member_property MainPID 2>/dev/null)}"
    set -- "$(inspect "$1" readlink "/proc/$1/exe")"
    printf '%s\n' "$member_root${1%/*}"
}

# SECONDS: prints the newest revision in its database, which no process may have open.
stored_revision() {
    set -- "$1" /usr/local/bin/etcdutl
    [ -x "$2" ] || set -- "$1" /usr/local/bin/etcdctl # etcd 3.4
    timeout "$1" "$2" snapshot status "$member_data/member/snap/db" \
        --write-out=json 2>/dev/null | number revision
}

# SECONDS [OPTION of systemctl]: returns when it has ended. Pods have a limit of their
# own. This needs stop-unit.sh.
stop_member() {
    case $member_kind in
    kubeadm) stop_pods ;;
    container) give_up "only $member_manager stops this etcd" ;;
    *)
        # a new host has no unit yet
        case $(systemctl show "$member_unit" --property=LoadState,MainPID) in
        *loaded* | *MainPID=[1-9]*) stop_unit "$member_unit" "$@" ;;
        esac
        ;;
    esac
}

start_member() { # without waiting for it
    case $member_kind in
    kubeadm) start_pods ;;
    container) give_up "only $member_manager starts this etcd" ;;
    *) systemctl start --no-block "$member_unit" ;;
    esac
}

# A restore makes a new cluster. Our own member has its ids in identity.json, which
# etcdops writes again; a pod has them in its record.
forget_cluster() {
    rm -f /etc/etcd/identity.json
    ! is_adopted || sed -i '/^CLUSTER_ID=/d' "$member_record"
}
record_cluster() { # CLUSTER_ID MEMBER_ID TOKEN
    {
        sed -E '/^(CLUSTER_ID|MEMBER_ID|TOKEN)=/d' "$member_record" &&
            printf 'CLUSTER_ID=%s\nMEMBER_ID=%s\nTOKEN=%s\n' "$@"
    } >"$member_record.new" &&
        chmod 644 "$member_record.new" &&
        to_disk "$member_record.new" &&
        mv -fT -- "$member_record.new" "$member_record" &&
        to_disk /etc/etcd
}
