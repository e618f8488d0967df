# Who has had to wait. From etcd 3.5 on, its log has each request that took more than 300 ms, with the client's address.
#   SLOW_SINCE   since when, as @SECONDS; an hour ago without it
#   SLOW_PREFIX  how the keys begin
# A line for each address and folder of keys, which has at most three slashes after the prefix: how many there were.
# Or "log_unseen" and why.
find_member
report_unseen_log
logged_warnings 'request stats"' "${SLOW_SINCE:-@$(($(date +%s) - 3600))}" |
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
