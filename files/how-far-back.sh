# Since when etcd has its history, and since when the log of this host's member is complete: two times such as
# 2026-12-20T14:31:02Z. etcdops/backup/how_far_back.py reads them.
history=''
{ read -r history _ </var/lib/etcdops/times; } 2>/dev/null
# A file was written last when the next one began. The first file of all begins with the member.
find_member
for log in "$member_wal"/../old-wal/*.wal; do break; done
case $log in *-0000000000000000.wal) log=${log%/*}/.. ;; esac
log=$(date -u -d "@$(stat -c %Y -- "$log" 2>/dev/null)" +%Y-%m-%dT%H:%M:%SZ 2>/dev/null)
report back_to "${history:--} ${log:--}"
