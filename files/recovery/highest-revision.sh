# How far the cluster has come, as record-times.sh has written it: CLUSTER REVISION, and a time if it has fallen behind.
[ ! -r /var/lib/etcdops/times.reached ] || { read -r reached </var/lib/etcdops/times.reached && report reached "$reached"; }
