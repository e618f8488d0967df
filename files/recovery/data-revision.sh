# Reports the newest revision in the data of this host's member, also if that does not run, or does not answer. client.sh
# and member-metric.sh come before this.
identity=$(sed -n 's/.*"cluster_id": *"\([0-9a-f]*\)".*/\1/p' /etc/etcd/identity.json 2>/dev/null)
if [ "${pid:-0}" = 0 ]; then
    revision=$(stored_revision "$1")
else # the database is locked
    revision=$(member_metric etcd_debugging_mvcc_current_revision)
fi
report cluster "$identity"
report revision "$revision"
