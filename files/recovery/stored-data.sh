# Reports the room on a member's disk, and sends one block of its database. It only
# reads. etcdops/remote/hosts/stored_data.py is the other end.
#   $1  the number of the block
#   $2  the directory that holds the data, or will; '' to send only the block
# shellcheck disable=SC2154 # common.sh and member.sh set them
kibibytes() { du -c -s -k -- "$@" 2>/dev/null | tail -n 1 | cut -f1; } # PATH...

find_member
database=$member_data/member/snap/db
if [ -n "$2" ]; then
    existing "$2"
    report free $(($(stat -f -c '%a * %S' -- "$dir")))
    report files "$(kibibytes "$member_data/member/snap" "$member_wal/.")"
    report size "$(stat -c %s -- "$database" 2>/dev/null)"
    # Killed runs leave these, and the next restore or recovery deletes them first.
    for path in /var/lib/etcd/restore-* /var/lib/etcd/.etcdops-salvage.*; do
        [ -d "$path" ] && [ ! -e "$path/swapping" ] || continue
        report leftover "$(kibibytes "$path")"
    done
fi
block=$(dd if="$database" bs=128K skip="$1" count=1 2>/dev/null | base64 -w0)
report block "$block"
