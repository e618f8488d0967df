# Reports the connections that the running etcd has rejected in the last hour: for each
# address and reason, how many there were, and the newest line of the log.
# shellcheck disable=SC2154 # common.sh sets tab, and member.sh member_unit
find_member
report_unseen_log
# What was rejected before the member got new certificates, or was restarted, may be
# mended. A client that is still shut out tries again.
rejected_since=$({
    echo $(($(date +%s) - 3600))
    stat -c %Z /etc/etcd/ssl/*.pem 2>/dev/null
} | sort -n | tail -n 1)
rejected_by=''
[ -z "$member_unit" ] ||
    rejected_by=_SYSTEMD_INVOCATION_ID=$(member_property InvocationID 2>/dev/null)
logged_warnings 'rejected connection' "@$((rejected_since + 1))" "$rejected_by" |
    # These are tests of the port, by checkup.sh or by a load balancer.
    grep -avE '"error":"(EOF|(read|write) tcp |tls: unsupported SSLv2 )' |
    awk '
        {
            kind = $0
            sub(/.*"msg":/, "", kind)
            sub(/:[0-9]+","server-name"/, "", kind)
            gsub(/current time [^ ]*/, "", kind)
            count[kind]++
            newest[kind] = substr($0, index($0, "{"))
        }
        END { for (kind in count) print count[kind], newest[kind] }' |
    sort -rn | head -n 200 |
    while read -r count line; do report "rejected$tab$count" "$line"; done
