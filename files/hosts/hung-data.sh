# Ends the script with the fact "hung" if the member's data does not respond, because
# all that follows would wait for it. formats/etcd/hung_data.py reads that fact.
# member.sh comes before this.
# shellcheck disable=SC2154 # common.sh and member.sh set them
hung_after=10 # seconds

# All of this is one process, so that its progress can be watched.
touch_data() {
    # shellcheck disable=SC2317,SC2329 # find_member calls it
    find_container() { :; }
    find_member
    for path in /var/lib/etcd/* "$member_data"/member/snap/db "$member_wal"/.; do
        [ -e "$path" ]
    done
    # This is never answered from a cache.
    exec stat -f -- /var/lib/etcd "$member_data" "$member_wal"
}
# PID: succeeds once the process has waited for a single response for too long. On a
# disk that is merely slow, it wakes up in between, which the kernel counts.
is_stuck() {
    before='' silent=0
    while [ "$silent" -lt "$hung_after" ]; do
        sleep 1
        now=$(grep -E '^(State|voluntary_ctxt_switches):' "/proc/$1/status") || return
        case $now in
        *'(running)'*) silent=0 ;;
        "$before") silent=$((silent + 1)) ;;
        *) silent=1 ;;
        esac
        before=$now
    done
}
# Prints one line. Nothing waits for these processes, since even SIGKILL may fail.
probe_data() {
    # They may outlive the script, and must not hold its SSH channel or its lock (8).
    # Without `exec`, dash would keep a copy of each redirected descriptor.
    exec </dev/null 2>/dev/null 8<&-
    touch_data >/dev/null &
    probe=$!
    { is_stuck "$probe" && echo hung && kill -9 "$probe"; } &
    wait "$probe"
    echo responds
    kill $!
}

if { probe_data & } | { read -r verdict && [ "$verdict" = hung ]; }; then
    report hung "$hung_after"
    exit 0
fi
