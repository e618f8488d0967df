# Who has had to wait. From etcd 3.5 on, its log has each request that took more than 300 ms, with the client's address.
#   SLOW_SINCE   since when, as @SECONDS; an hour ago without it
#   SLOW_PREFIX  how the keys begin
# A line for each address and folder of keys, which has at most three slashes after the prefix: how many there were.
# Or "slow_unseen" and why.
find_member
slow_lines() { grep -a '"level":"warn".*"msg":"request stats"'; } # at the level debug, etcd logs all requests
slow_setting=$(environment_of "${member_pid:-${main_pid:-$(member_property MainPID 2>/dev/null)}}" 2>/dev/null |
    grep -Ex 'ETCD_LOG_(LEVEL=(error|panic|fatal)|FORMAT=console|OUTPUTS=/[^,]*)' | head -n 1)
if [ -n "$slow_setting" ]; then
    report slow_unseen "etcd runs with $slow_setting"
elif [ -z "$member_unit" ] && ! { [ "$member_kind" = kubeadm ] && has_pod_log; }; then
    report slow_unseen "etcdops cannot read the log of its container"
fi
if [ -n "$member_unit" ]; then
    nice -n 19 journalctl --unit="$member_unit" --since="${SLOW_SINCE:--1h}" --output=cat --no-pager 2>/dev/null | slow_lines
elif [ "$member_kind" = kubeadm ]; then
    pod_log | slow_lines | pod_lines_since "${SLOW_SINCE:-@$(($(date +%s) - 3600))}"
fi |
    sed -n -e 's/.*"remote":"\([^"]*\):[0-9]*",.*"request content":"[^"]*key:\\"\([^"\\]*\).*/\1 \2/p;t' \
        -e 's/.*"remote":"\([^"]*\):[0-9]*",.*/\1 /p' |
    prefix=${SLOW_PREFIX:-} awk '
        {
            prefix = ENVIRON["prefix"]
            end = length($1 " " prefix)
            if (substr($0, 1, end) != $1 " " prefix) next
            for (count = 0; count < 3 && (slash = index(substr($0, end + 1), "/")); count++) end += slash
            requests[substr($0, 1, end)]++
        }
        END { for (folder in requests) print requests[folder], folder }' | sort -rn | head -n 200 |
    while read -r count address folder; do report "slow$tab$address$tab$count" "$folder"; done
