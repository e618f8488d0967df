# Makes etcd write a raft snapshot at its next start. Later starts then do not read the older entries of its WAL.
#   $1 begin  set this for the next start, in a drop-in that a reboot removes
#      wait   wait until the snapshot is written, then remove the drop-in
#      end    remove the drop-in
#      look   report what an upgrade has to know about WAL and data
dir=/run/systemd/system/etcd.service.d
end() {
    [ -e /run/etcdops-log.env ] || return 0
    rm -f -- $dir/*etcdops-log.conf /run/etcdops-log.env # 0.2.0 used no prefix
    rmdir --ignore-fail-on-non-empty -- $dir
    systemctl daemon-reload
}
newest() { stat -c %Y /var/lib/etcd/default.etcd/member/snap/*.snap 2>/dev/null | sort -n | tail -n 1; }
began() { # when etcd was started, in seconds since 1970; `date` would take an empty text for midnight
    # In UTC, because CST is a time zone in China and another one in America: Mon 2026-12-21 23:48:41 UTC
    at=$(TZ=UTC systemctl show etcd.service --property=ExecMainStartTimestamp --value)
    [ -n "$at" ] || give_up 'systemd does not tell when etcd was started'
    at=${at#* }
    date -u -d "${at% UTC}" +%s
}
case $1 in
begin)
    mkdir -p $dir
    echo ETCD_SNAPSHOT_COUNT=1 >/run/etcdops-log.env
    # The name must sort after zz-etcdops.conf, which resets EnvironmentFile on an adopted member.
    printf '[Service]\nEnvironmentFile=/run/etcdops-log.env\n' >$dir/zzz-etcdops-log.conf
    systemctl daemon-reload
    ;;
wait)
    started=$(began) || exit 1
    tries=0
    until [ "$(newest)" -ge "$started" ] 2>/dev/null; do
        tries=$((tries + 1))
        [ $tries -le 100 ] || give_up 'etcd has written no raft snapshot'
        client --command-timeout=5s put /etcdops/log x >/dev/null 2>&1 # etcd only writes a snapshot after a new entry
        sleep 0.1
    done
    client --command-timeout=5s del /etcdops/log >/dev/null 2>&1
    end
    ;;
end) end ;;
look)
    # Ages, because the clocks of the hosts may differ. This host's clock may have been set since etcd was started: the
    # time since boot shows by how much, and the snapshot may be that much older.
    started=$(began) || exit 1
    now=$(date +%s)
    since_boot=$(systemctl show etcd.service --property=ExecMainStartTimestampMonotonic --value)
    age=$(($(cut -d . -f 1 /proc/uptime) - ${since_boot:-0} / 1000000))
    set_by=$((now - started - age))
    report started "$age"
    snapshot=$(newest)
    report snapshot "${snapshot:+$((now - snapshot + ${set_by#-}))}"
    # Members that the database lists as removed: in a page the key (the id) is followed by its value.
    report removed "$(LC_ALL=C grep -aoE '[0-9a-f]{16}removed' /var/lib/etcd/default.etcd/member/snap/db | sort -u | sed 's/removed//' | tr '\n' ' ')"
    id=$(systemctl show etcd.service --property=InvocationID --value)
    report cluster "$(journalctl _SYSTEMD_INVOCATION_ID="$id" --output=cat --no-pager 2>/dev/null |
        sed -n 's/.*["\t]\(updated cluster version\|set initial cluster version\|set cluster version from store\)["\t].*"\(to\|cluster-version\)": *"\([0-9.]*\)".*/\3/p' | tail -n 1)"
    report unknown "$(journalctl _SYSTEMD_INVOCATION_ID="$id" --output=cat --no-pager 2>/dev/null |
        sed -n 's/.*unrecognized environment variable\(","environment-variable":"\| \)\([A-Z0-9_]*\).*/\2/p' | sort -u | tr '\n' ' ')"
    ;;
esac
