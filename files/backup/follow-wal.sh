# Answers questions about the member's WAL, one on each line of standard input, until
# that ends. An empty line ends each answer. archiver/remote_wal.py asks
# them. client.sh, member-metric.sh, outvoted.sh, wal-files.sh and find-wal-file.sh
# come before this.
trap '[ $? = 0 ] || echo failed' EXIT

ask() { # KEY WORD...: reports what etcdctl prints last, which comes after its warnings
    key=$1
    shift
    answer=$(client --command-timeout=4s "$@" --write-out=json 2>&1 </dev/null) ||
        give_up "etcd does not serve: $(printf '%s\n' "$answer" | last_words)"
    report "$key" "$(printf '%s\n' "$answer" | tail -n 1)"
}

is_compared=
look() {
    statuses=
    [ -n "$is_compared" ] || statuses=$(endpoint_statuses 1s)
    # A linearizable read: after it, this member has applied all that was acknowledged.
    ask read get etcdops --keys-only
    # The revisions and hashes of such a member would contradict every replay.
    if [ -n "$statuses" ] && echo "$statuses" |
        of_cluster "$(echo "$answer" | number cluster_id)" |
        is_outvoted revision -gt "$(echo "$answer" | number revision)"; then
        give_up 'it is missing writes that the other members have'
    fi
    is_compared=1
    ask status endpoint status
    # rounded up, so that nothing in that revision was written later
    report time $(($(date +%s) + 1))
    # `etcdctl auth status` would add an entry to the WAL, and 3.4 does not have it.
    report auth_revision "$(member_metric etcd_debugging_auth_revision)"
}

enter_wal() {
    # shellcheck disable=SC2154 # member.sh sets it
    cd -- "$member_wal" 2>/dev/null || give_up 'its WAL is not there'
}

hash_keys() { # at the newest revision, for which etcd always reads its data
    report hash "$(client --command-timeout=10s endpoint hashkv --write-out=json \
        2>/dev/null </dev/null | base64 -w0)"
}

find_entry() { # ENTRY
    enter_wal
    number=''
    for name in $(log_names); do
        [ "$(first_entry "$name")" -gt "$1" ] || number=$((0x${name%-*}))
    done
    report file "$number"
}

read_file() { # NUMBER OFFSET SIZE
    enter_wal
    open_file "$1"
    printf 'bytes\t'
    # shellcheck disable=SC2154 # open_file sets it
    tail -c "+$(($2 + 1))" -- "$file" 2>/dev/null | head -c "$3" |
        nice -n 19 gzip -1 | base64 -w0
    echo
}

send_times() { # CLUSTER
    times=/var/lib/etcdops/times
    [ "$(cat $times.cluster)" = "$1" ] || times=/nonexistent
    report times "$(base64 -w0 <$times.applied)"
} 2>/dev/null

record_recovery_point() { # TIME OBJECTIVE, as record-metrics.sh does
    [ -e /usr/local/lib/etcdops/metrics ] || return 0
    new=/var/lib/etcdops/.recovery-point.follow
    echo "$1 $2" >$new && mv -fT $new /var/lib/etcdops/recovery-point
} 2>/dev/null

command -v gzip >/dev/null ||
    give_up 'it has no gzip, which compresses the WAL; install it'
# Leave the data disk between requests, so that it can be unmounted once etcd stops.
while cd / && read -r question first second third; do
    case $question in
    look) look ;;
    members) ask members member list ;;
    hash) hash_keys ;;
    find) find_entry "$first" ;;
    read) read_file "$first" "$second" "$third" ;;
    times) send_times "$first" ;;
    stored) record_recovery_point "$first" "$second" || : ;;
    esac
    echo
done
