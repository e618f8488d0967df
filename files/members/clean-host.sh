# Cleans a host whose member was removed from the cluster, so that etcd never starts there again as that member. It can
# be interrupted anywhere and repeated.
#   $1 the id under which the data is set aside; the rest: files to delete, in this order
set -eu
umask 077
home=/var/lib/etcd
data=$home/default.etcd
aside=$home/aside-$1
shift
find_member
remember_dependents task
systemctl disable --quiet etcd.service 2>/dev/null || :
stop_unit etcd.service 100 # the unit may be gone, if this was interrupted before
expect_no_etcd
systemctl disable --now --quiet etcdops-times.timer 2>/dev/null || :
systemctl stop etcdops-times.service 2>/dev/null || :
rm -rf -- /var/lib/etcdops
rmdir -- "$home"/aside-* 2>/dev/null || : # left by a run that was interrupted here
if [ ! -d "$data" ]; then
    :
elif [ "$(stat -c %d "$data")" = "$(stat -c %d "$home")" ]; then
    mkdir -- "$aside"
    mv -T -- "$data" "$aside/default.etcd"
    mkdir -p -- "$aside/etc/etcd"
    for each in /etc/etcd/*.conf /etc/etcd/*.json; do [ ! -f "$each" ] || cp -p -- "$each" "$aside/etc/etcd"; done
    sync -f -- "$aside" # the copies, before their originals are deleted
else
    echo "$data is a mount point, and stays as it is"
fi
rm -f -- /etc/etcd/written.sha256 /etc/etcd/previous-settings.json
for each in server peer client; do rm -f -- "/etc/etcd/ssl/$each"*.pem.before-*Z; done # copies with keys
for each in /etc/etcd/adopted/etc/etcd/ssl/*; do # 0.4.0 also copied files that stayed in place, such as the CA key
    case ${each##*/} in
    ca.pem | server.pem | server-key.pem | peer.pem | peer-key.pem | peer-ca.pem | client.pem | client-key.pem) ;;
    *) rm -f -- "$each" ;;
    esac
done
for each; do # applications may still use the CA of the old installation
    [ "$each" = /etc/etcd/ssl/ca.pem ] && [ -e "/etc/etcd/adopted$each" ] || rm -f -- "$each"
done
for each in /etc/etcd/ssl /etc/etcd /usr/local/lib/etcdops; do [ ! -d "$each" ] || rmdir --ignore-fail-on-non-empty -- "$each"; done
sync -f /etc /usr/local /var/lib
systemctl daemon-reload
systemctl reset-failed etcd.service etcdops-backup.service 2>/dev/null || :
