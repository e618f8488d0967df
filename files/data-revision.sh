# Reports the newest revision in the data of this host's member, also if that does not run, or does not answer. client.sh
# comes before this.
identity=$(sed -n 's/.*"cluster_id": *"\([0-9a-f]*\)".*/\1/p' /etc/etcd/identity.json 2>/dev/null)
if [ "${pid:-0}" = 0 ]; then
    revision=$(stored_revision "$1")
else # its metrics say it, even while it waits for the other members; the database is locked
    variable ETCD_LISTEN_METRICS_URLS
    address=${value%%,*}
    address=${address#http://}
    # shellcheck disable=SC2016 # the inner shell expands them
    revision=$(timeout 2 bash -c 'exec 3<>"/dev/tcp/$0/$1" && printf "GET /metrics HTTP/1.0\r\n\r\n" >&3 && cat <&3' \
        "${address%:*}" "${address##*:}" 2>/dev/null | sed -n 's/^etcd_debugging_mvcc_current_revision //p')
fi
report cluster "$identity"
report revision "$revision"
