# Removes scheduled backups from this host. A backup that is being made is stopped; existing backups stay.
#   $@ the programs, their units, and the links that start them at boot
set -eu
case $* in *etcdops-times.timer*) # beside a container: nobody would delete the old files of its WAL any more
    systemctl stop etcdops-times.timer etcdops-times.service 2>/dev/null || :
    find_member
    rm -rf -- "$member_wal/../old-wal" /var/lib/etcdops/times*
    ;;
esac
systemctl disable --now --quiet etcdops-backup.timer 2>/dev/null || :
systemctl stop etcdops-backup.service 2>/dev/null || :
systemctl clean --what=state etcdops-backup.timer 2>/dev/null || : # the time of the last run
rm -f -- "$@"
rmdir /usr/local/lib/etcdops 2>/dev/null || : # unless other programs are in it
sync -f /etc /usr/local /var/lib
systemctl daemon-reload
systemctl reset-failed etcdops-backup.service 2>/dev/null || :
