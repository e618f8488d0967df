# What the manifest of a backup says of the member from which it comes. client.sh comes before this.
report_member() { # STATUS MEMBERS: what `etcdctl endpoint status` and `member list` have printed as JSON
    variable ETCD_INITIAL_CLUSTER_TOKEN
    report token "$value"
    report cluster_id "$(echo "$1" | number cluster_id)"
    report member_id "$(echo "$1" | number member_id)"
    report version "$(echo "$1" | sed -n 's/.*"version":"\([^"]*\)".*/\1/p')"
    report times "$(recorded_times "$(echo "$1" | number cluster_id)" | base64 -w0)"
    [ ! -e /etc/systemd/system/etcdops-backup.timer ] || report scheduled yes
    report members "$(printf %s "$2" | base64 -w0)"
}
