# The write-ahead logs on this host: that of its member, whether it runs or not, and
# those of data that was set aside. etcdops/recovery/plan/member_wal.py reads this.
# shellcheck disable=SC2154 # common.sh and member.sh set them
report_log() { # NAME WAL TIMES: the folders with its files and with its records
    [ -d "$2" ] || return 0
    # record-times.sh keeps links to the files that etcd has deleted in ../old-wal
    set -- "$1" "$2" "$3" "$(stat -c '%Y %n' -- "$2"/../old-wal/*.wal "$2"/*.wal \
        "$2/.." "$3" | sed 's| .*/| |' | tr '\n' ,)"
    for log_oldest in "$2"/../old-wal/*.wal "$2"/*.wal; do
        [ ! -e "$log_oldest" ] || break
    done
    for log_newest in "$2"/*.wal; do :; done
    log_cluster='' log_history='' log_recorded=''
    read -r log_cluster <"$3/times.cluster"
    read -r log_history _ <"$3/times"
    read -r log_recorded _ <"$3/times.compacted"
    printf 'log\t%s\t%s\t%s\t%s\t%s\t%s\n' "$1" "$2" "$4" \
        "$log_cluster,$log_history,$log_recorded" \
        "$(head -c 4096 -- "$log_oldest" | base64 -w0)" \
        "$(head -c 128 -- "$log_newest" | base64 -w0)"
} 2>/dev/null

find_member
report_log '' "$member_wal" /var/lib/etcdops
for log_aside in /var/lib/etcd/aside-*; do
    # kubeadm has no default.etcd
    for log_wal in "$log_aside/default.etcd/member/wal" "$log_aside/member/wal"; do
        report_log "${log_aside##*/}" "$log_wal" "$log_aside"
    done
done
