# Lists or sends the database and the WAL files of a member that is not running. It
# changes nothing, so it also works on a full or read-only disk.
#   $1  the name of data that was set aside; '' for the member's current data
#   $2  db, or the name of a WAL file, to send it with pack.sh; '' to list the files
# shellcheck disable=SC2154 # member.sh sets them
find_member
data=$member_data wal=$member_wal identity=/etc/etcd/identity.json
if [ -n "$1" ]; then
    data=/var/lib/etcd/aside-$1
    identity=$data$identity
    [ -d "$data/member" ] || data=$data/default.etcd # kubeadm has no default.etcd
    wal=$data/member/wal
fi
database=$data/member/snap/db

case $2 in
'')
    for file in "$database" "$wal"/*.wal; do
        [ ! -f "$file" ] || report "file$tab${file##*/}" "$(stat -c %Y -- "$file")"
    done
    report identity "$(base64 -w0 "$identity" 2>/dev/null)"
    ;;
db)
    # In a crash loop, etcd writes its database at each start, but waits for this lock.
    exec 4<"$database"
    flock -s -w 30 4 || give_up 'etcd is using its database'
    pack "$database"
    ;;
*) pack "$wal/$2" ;;
esac
