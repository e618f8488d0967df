# Starts, restarts or stops etcd, and waits until that has succeeded or failed.
#   $1 start | restart | stop | begin; $2 seconds to wait for a start
# `start` waits until systemd reports the unit as started. etcd says so only when there is a quorum, so all members of
# a new cluster must be started at the same time. `begin` only waits until this member answers its peers, which needs
# no quorum. After a start, this prints the type of the unit: one that is not `notify` counts as started at once.
set -u
find_member
case $1 in stop | restart) remember_dependents task ;; *) keep_dependents ;; esac
action=$1
trap 'record_action "$action"' EXIT
if [ "$1" = stop ]; then
    stop_member $(($2 + 200)) # etcdops waits a little longer
    exit
fi
shrink_old_wal "$member_wal" 100 # as far as the member needs the space
if [ -z "$member_unit" ]; then # a container does not say when it is ready
    [ "$1" != restart ] || stop_member "$2"
    start_member
    exit
fi
if is_adopted && [ ! -d "$member_data/member" ]; then
    give_up 'inv deploy was interrupted here, after it had moved the data: run it again'
fi
# A command that somebody ran as root may have left files there that etcd cannot open.
is_adopted || [ ! -d "$member_data" ] ||
    find "$member_data/" "$member_wal/" ! -user etcd -exec chown -h etcd:etcd {} + 2>/dev/null
systemctl reset-failed "$member_unit" 2>/dev/null
# Whether somebody listens on PORT, in hexadecimal. Stops after the sockets that listen, which come first: the kernel
# takes 10 ms to list the others.
listens() {
    while read -r _ socket _ state _; do
        case $socket:$state in *":$1:0A") return 0 ;; *:0A | *:03 | *:st) ;; *) return 1 ;; esac
    done </proc/net/tcp
    return 1
}
if [ "$1" = begin ]; then
    start_member
    # etcd opens its metrics port (2381, hexadecimal 094D) right after the peer port. There is no better sign.
    grep -q '^ETCD_LISTEN_METRICS_URLS=.*:2381' /etc/etcd/etcd.conf || exit 0
    waited=0
    until listens 094D || [ $waited -ge $(($2 * 50)) ]; do
        # Any other state than start*, such as auto-restart, means that etcd has failed.
        [ $((waited % 10)) != 9 ] ||
            case $(member_property SubState) in start*) ;; *) break ;; esac
        sleep 0.02
        waited=$((waited + 1))
    done
    exit 0 # the `start` that follows reports a failure
fi
if [ "$1" = restart ]; then
    # The time that the old process takes to stop does not count: with an open client that may be all of TimeoutStopSec.
    # systemd completes the restart even if this script is killed.
    old=$(member_property MainPID)
    timeout "$2" systemctl restart --no-block "$member_unit" 2>/dev/null
    waited=0
    while [ "${old:-0}" != 0 ] && [ -e "/proc/$old" ]; do
        [ $waited -lt 2400 ] || { echo 'the old etcd process has not ended within 120 s' && exit 1; }
        sleep 0.05
        waited=$((waited + 1))
    done
fi
# systemd may have begun a try of its own before our last change of the files: if that fails, ours begins.
before=$(member_property MainPID)
timeout "$2" systemctl start "$member_unit" 2>/dev/null
failed=$?
if [ "$1" = start ] && [ $failed = 1 ] && [ "${before:-0}" != 0 ]; then
    timeout "$2" systemctl start "$member_unit" 2>/dev/null
    failed=$?
fi
if [ $failed = 0 ] && [ -e /etc/etcd/previous-settings.json ]; then # the unit of 0.5.0 does not delete it
    rm -f /etc/etcd/previous-settings.json && to_disk /etc/etcd
fi
case $failed in
0) member_property Type && exit 0 ;;
124) echo "not ready after $2 s" && exit 75 ;; # NOT_READY in apply.py
esac
exit 1
