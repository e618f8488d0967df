# Records for the metrics of this host what was done from another machine, if it writes metrics.
#   $1 backup, drill, upkeep or recovery-point; the rest: numbers, first the time in seconds since 1970
set -eu
if [ -e /usr/local/lib/etcdops/metrics ]; then
    mkdir -p /var/lib/etcdops
    name=$1
    shift
    echo "$*" >"/var/lib/etcdops/.$name.new"
    to_disk "/var/lib/etcdops/.$name.new"
    mv -fT -- "/var/lib/etcdops/.$name.new" "/var/lib/etcdops/$name"
    to_disk /var/lib/etcdops
fi
