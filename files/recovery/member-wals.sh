# The write-ahead logs on this host: that of its member, whether it runs or not, and
# those of data that was set aside. etcdops/recovery/plan/member_wal.py reads this.
# shellcheck disable=SC2154 # common.sh and member.sh set them
# Arguments: the name of the data that was set aside, if any; the WAL directory; and the
# directory with the times of revisions. Prints one row of NAME=VALUE fields.
report_log() {
    [ -d "$2" ] || return 0
    # record-times.sh keeps links to the files that etcd has deleted in ../old-wal
    set -- "$1" "$2" "$3" "$(stat -c '%Y %n' -- "$2"/../old-wal/*.wal "$2"/*.wal \
        "$2/.." "$3" | sed 's| .*/| |' | tr '\n' ,)"
    for log_oldest in "$2"/../old-wal/*.wal "$2"/*.wal; do
        [ ! -e "$log_oldest" ] || break
    done
    for log_newest in "$2"/*.wal; do :; done
    log_cluster='' log_history='' log_recorded=''
    read -r log_cluster _ <"$3/times.cluster"
    read -r log_history _ <"$3/times"
    read -r log_recorded _ <"$3/times.compacted"
    printf log
    printf '\t%s' "aside=$1" "directory=$2" "listing=$4" "cluster=$log_cluster" \
        "history=$log_history" "compacted=$log_recorded" \
        "oldest_head=$(head -c 4096 -- "$log_oldest" | base64 -w0)" \
        "newest_head=$(head -c 128 -- "$log_newest" | base64 -w0)"
    echo
} 2>/dev/null

find_member
# The path through /proc ends with the process, which may be in a crash loop.
if [ -n "$member_root" ]; then
    host_wal=${member_wal#"$member_root"}
    if same "$member_wal" "$host_wal" || [ ! -e "$member_root/" ]; then
        member_wal=$host_wal
    fi
fi
report_log '' "$member_wal" /var/lib/etcdops
for log_aside in /var/lib/etcd/aside-*; do
    # kubeadm has no default.etcd
    for log_wal in "$log_aside/default.etcd/member/wal" "$log_aside/member/wal"; do
        report_log "${log_aside##*/}" "$log_wal" "$log_aside"
    done
done
