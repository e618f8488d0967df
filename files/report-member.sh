# What the manifest of a backup says of the member from which it comes. client.sh comes before this.
report_member() { # STATUS MEMBERS: what `etcdctl endpoint status` and `member list` have printed as JSON
    variable ETCD_INITIAL_CLUSTER_TOKEN
    report token "$value"
    report cluster_id "$(echo "$1" | number cluster_id)"
    report member_id "$(echo "$1" | number member_id)"
    report version "$(echo "$1" | sed -n 's/.*"version":"\([^"]*\)".*/\1/p')"
    report times "$(base64 -w0 /var/lib/etcdops/times 2>/dev/null)"
    report members "$(printf %s "$2" | base64 -w0)"
}
