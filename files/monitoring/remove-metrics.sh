# Removes the timer that writes metrics on this host, and the file that it has written.
unit=/etc/systemd/system/etcdops-metrics
if [ -e $unit.service ]; then
    textfiles=$(sed -n 's/^Environment=ETCDOPS_TEXTFILES=//p' $unit.service)
    systemctl disable --now --quiet etcdops-metrics.timer 2>/dev/null || :
    systemctl stop etcdops-metrics.service 2>/dev/null || :
    [ -z "$textfiles" ] || rm -f -- "$textfiles/etcdops.prom"
    rm -f -- /var/lib/etcdops/backup /var/lib/etcdops/drill /var/lib/etcdops/upkeep
    rm -f -- /usr/local/lib/etcdops/metrics $unit.service $unit.timer
    rmdir --ignore-fail-on-non-empty /usr/local/lib/etcdops || :
    existing "$textfiles"
    sync -f -- /etc /usr/local /var/lib "$dir"
    systemctl daemon-reload
    systemctl reset-failed etcdops-metrics.service 2>/dev/null || :
fi
