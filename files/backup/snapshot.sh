# Takes a snapshot from this host's member, sends it, and checks its digest here at the same time.
#   $1  l (linearizable): all that the cluster has committed, which needs a quorum
#       s (serializable): what this member has
#   $2  the blocks that the other end has, for `omit_blocks`; '' if there are none
# The snapshot alone goes to standard output; facts about it, or the error, go to standard error.
# client.sh, report-member.sh and pack.sh come before this.
set -u
umask 077

[ "${pid:-0}" != 0 ] || give_up 'etcd does not run here'
status=$(client --command-timeout=5s endpoint status --write-out=json 2>/dev/null) || give_up 'etcd does not tell its status'
size=$(echo "$status" | number dbSize)
taken=$(date +%s)
asked=$(client --command-timeout=10s get --consistency="$1" --write-out=json etcdops 2>&1) ||
    give_up "the member does not answer a read, as without a quorum: $(echo "$asked" | last_words)"

# Keep the snapshot in memory if it needs at most a quarter of what is free, so that it does not slow down etcd's disk.
# Otherwise use a disk, and etcd's own only if no other has space: when that is full, etcd stops.
need=$((${size:-0} + ${size:-0} / 10 + (64 << 20)))
memory=$(sed -n 's/^MemAvailable: *\([0-9]*\) kB$/\1/p' /proc/meminfo)
places='/var/tmp /var/lib/etcd'
[ "$need" -gt $((${memory:-0} * 256)) ] || [ ! -d /dev/shm ] || places="/dev/shm $places"
place=
for dir in $places; do
    [ -n "$place" ] || { [ "$(($(stat -f -c '%a * %S' -- "$dir")))" -lt "$need" ] || place=$dir; }
done
[ -n "$place" ] || give_up "too little free space for a snapshot of $(size_text "$need") in /var/tmp or /var/lib/etcd"
find /dev/shm /var/tmp /var/lib/etcd -maxdepth 1 -name '.etcdops-snapshot.*' -mmin +90 \
    -exec rm -rf -- {} + 2>/dev/null # left by killed runs: the others touch theirs with each block
work=$(mktemp -d "$place/.etcdops-snapshot.XXXXXXXX") || exit 1
saving=
trap '[ -z "$saving" ] || kill "$saving" 2>/dev/null; rm -rf -- "$work"' EXIT
trap 'exit 129' HUP INT TERM PIPE

# Send and digest the snapshot while etcdctl writes it, except for the last 32 bytes, which are etcd's digest of the
# rest. What was sent is punched out of the file, so little of it reaches a disk. etcdctl waits forever for an etcd
# that has ended. So stop after 2 minutes without a new byte, or after 15 when all bytes are there and etcdctl waits
# for a slow disk. GOMAXPROCS=1 leaves the other processors to etcd.
mkfifo "$work/sum" || exit 1
digest <"$work/sum" >"$work/digest" &
summing=$!
exec 3<>"$work/db.part" 4>"$work/sum" # etcdctl renames the file when it is complete
client --command-timeout=5s member list --write-out=json >"$work/members" 2>/dev/null 3<&- 4>&- &
listing=$!
GOMAXPROCS=1 $CLIENT snapshot save "$work/db" >"$work/said" 2>&1 3<&- 4>&- &
saving=$! sent=0 still=0
announce "${size:-0}"
[ -z "${2:-}" ] || omit_blocks "$2"
piece() { part_of /dev/fd/3 "$sent" "$new"; }
pass_on() { # sends all new bytes
    has=$(stat -L -c %s /dev/fd/3)
    while new=$((has - 32 - sent)) && [ $new -gt 0 ]; do
        [ $new -le "$block_size" ] || new=$block_size
        [ -z "$known_blocks" ] || [ -z "$saving" ] || [ "$new" = "$block_size" ] || break # only whole blocks can match
        still=0
        piece >&4 &
        pack_block /dev/fd/3 $sent "$new" && wait $! || exit 1
        sent=$((sent + new))
        fallocate --punch-hole --offset=0 --length=$sent /dev/fd/3 2>/dev/null # some file systems cannot do this
        touch -- "$work"
    done
}
while kill -0 "$saving" 2>/dev/null; do
    sleep 0.05
    kill -0 "$pid" 2>/dev/null || give_up 'etcd stopped before the snapshot was complete'
    still=$((still + 1))
    pass_on
    [ $((still % 20)) != 19 ] || sign_of_life
    patience=2400
    [ "$has" -lt "${size:-0}" ] || patience=18000
    [ $still -lt $patience ] || give_up "etcd sent nothing more of the snapshot after $has bytes"
done
wait "$saving" || give_up "etcd did not give the snapshot: $(last_words "$work/said")"
saving=
pass_on
exec 4>&-
size=$has new=$((has - sent))
pack_block /dev/fd/3 "$sent" $new || exit 1
[ $((size % 512)) = 32 ] || give_up "the snapshot has $size bytes, but must have a multiple of 512, and 32 more for its digest"
end=$(piece | od -An -v -tx1 | tr -d ' \n')
wait "$summing"
read -r sum _ <"$work/digest"
[ "$sum" = "$end" ] || give_up 'the snapshot is damaged on this host already: its digest does not match its content'
wait "$listing"
{
    report taken "$taken"
    report asked "$(echo "$asked" | number revision)"
    report_member "$status" "$(cat "$work/members")"
} >&2
