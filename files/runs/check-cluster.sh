# Precedes every script, and compares the host's identity with config.yaml. It starts
# no process. If the host is in a different cluster, it sets $other_cluster to that
# cluster's name, and prints "etcdops-other-cluster<tab>NAME".
#   EXPECTED_CLUSTER  the cluster's name in config.yaml
#   ON_OTHER_CLUSTER  warn to run the script anyway; any other value exits
other_cluster=''
for identity_file in /etc/etcd/adopted.conf /etc/etcd/identity.json; do
    [ -f "$identity_file" ] || continue
    while IFS= read -r identity_line || [ -n "$identity_line" ]; do
        case $identity_line in
        CLUSTER=*) other_cluster=${identity_line#*=} ;;
        *'"cluster":'*'"'*'"'*)
            other_cluster=${identity_line#*\"cluster\":*\"}
            other_cluster=${other_cluster%%\"*}
            ;;
        *) continue ;;
        esac
        break
    done <"$identity_file"
done
[ "$other_cluster" != "$EXPECTED_CLUSTER" ] || other_cluster=''
if [ -n "$other_cluster" ]; then
    printf 'etcdops-other-cluster\t%s\n' "$other_cluster"
    [ "$ON_OTHER_CLUSTER" = warn ] || exit 3
fi
