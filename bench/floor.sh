#!/bin/sh
# The floor: what a hand-tuned parallel ssh script needs for the work of a fresh `inv deploy`.
#   floor.sh SSH_CONFIG VERSION PAYLOADS HOST...
# PAYLOADS/HOST.tar holds the finished configuration, certificates, unit and release archive: all that takes thought,
# made beforehand.  One connection for each host; a host is done when its member is ready and healthy.
# Many new members that start together lose a second for each peer (see etcdops/remote/cluster/start_order.py).  With
# more than three hosts, the first therefore starts ahead of the others, which wait for the end of their input.
set -eu
config=$1 version=$2 payloads=$3
shift 3
remote='set -eu
id etcd >/dev/null 2>&1 || useradd --system --user-group --no-create-home --home-dir /var/lib/etcd --shell /usr/sbin/nologin etcd
head -c "$size" | tar -xf - -C /
cd /opt/etcd
sha256sum --check --status archive.sha256
mkdir '"$version"'
tar -xzf archive.tar.gz -C '"$version"' --strip-components=1 --no-same-owner
rm archive.tar.gz
ln -sfn '"$version"' current
ln -sfn /opt/etcd/current/etcd /opt/etcd/current/etcdctl /opt/etcd/current/etcdutl /usr/local/bin/
install -d -m 700 -o etcd -g etcd /var/lib/etcd
chown etcd:etcd /etc/etcd/ssl/server.pem /etc/etcd/ssl/peer.pem
chgrp etcd /etc/etcd/ssl
systemctl daemon-reload
systemctl enable --quiet etcd
cat >/dev/null
if [ "$is_first" ]; then
    systemctl start --no-block etcd
    timeout 60 sh -c "until grep -q \":094D 0*:0000 0A\" /proc/net/tcp; do sleep 0.02; done" # the metrics port
    echo listening
fi
timeout 60 systemctl start etcd
etcdctl --endpoints=https://127.0.0.1:2379 --cacert=/etc/etcd/ssl/ca.pem --cert=/etc/etcd/ssl/server.pem --key=/etc/etcd/ssl/server-key.pem endpoint health >/dev/null 2>&1'
deploy() { ssh -F "$config" "$1" "size=$(wc -c <"$payloads/$1.tar") is_first=$2; $remote"; }
signal=$payloads/listening
if [ $# -gt 3 ]; then : >"$signal" && ahead=yes; else echo >"$signal" && ahead=; fi
deploy "$1" "$ahead" <"$payloads/$1.tar" >>"$signal" &
pids=$!
shift
for host; do
    {
        cat "$payloads/$host.tar"
        timeout 60 sh -c 'until [ -s "$0" ]; do sleep 0.02; done' "$signal"
    } | deploy "$host" '' &
    pids="$pids $!"
done
for pid in $pids; do wait "$pid"; done
