# Restores a backup into a temporary etcd, which then repeats what was written since, and sends a snapshot of it.
# temporary-etcd.sh and replay-memory.sh come before this.
#   $1  seconds that etcd may take to start   $2, $3  how many bytes the backup and the log have
#   $4  the last entry in the log   $5  the revision to hash at   $6  to which revision to compact before that
# After the certificates, standard input has the backup and the log (etcdops/etcd_files/replay_log.py).
# The snapshot goes to standard output; facts about it, or the error, go to standard error.
find_member
programs=$(member_programs)
seconds=$1 backup=$2 log=$3 last=$4 revision=$5 compacted=$6

require_memory "$log"
# If memory runs out nevertheless, the kernel ends this process, and not the member.
echo 1000 >/proc/self/oom_score_adj

need=$((backup * 2 + log * 3 + (256 << 20)))
for place in /var/tmp /var/lib/etcd; do
    free=$(($(stat -f -c '%a * %S' -- "$place")))
    [ $free -le $need ] || break
done
[ $free -gt $need ] || give_up "no room to repeat the log in /var/tmp or /var/lib/etcd: $((need >> 20)) MiB needed"
find "$place" -maxdepth 1 -name '.etcdops-replay.*' -mmin +1440 -exec rm -rf -- {} + # of runs that were killed
work=$(mktemp -d "$place/.etcdops-replay.XXXXXXXX") || exit 1

# Some `head` read more than they print, so both come into one file first.
cat >"$work/backup" && tail -c "+$((backup + 1))" -- "$work/backup" >"$work/log" &&
    truncate -s "$backup" -- "$work/backup" || exit 1
cluster='--name replay --initial-cluster replay=https://127.0.0.1:1'
# shellcheck disable=SC2086 # several words
restore_snapshot "$work/backup" --data-dir "$work/data" $cluster --initial-cluster-token replay \
    --initial-advertise-peer-urls https://127.0.0.1:1 >"$work/said" 2>&1 ||
    give_up "etcd refuses to restore the backup: $(last_words "$work/said")"
rm -f -- "$work/backup"
rm -f -- "$work"/data/member/wal/*.wal
mv -- "$work/log" "$work/data/member/wal/0000000000000000-0000000000000000.wal" || exit 1

export ETCD_UNSAFE_NO_FSYNC=true # it lives for a minute, and the member needs the disk; old releases ignore it
# shellcheck disable=SC2086
start_temporary_etcd $cluster
while applied=$(ask endpoint status --write-out=json | number raftAppliedIndex) && [ "${applied:-0}" -lt "$last" ]; do
    kill -0 "$etcd" 2>/dev/null || give_up "the temporary etcd has ended: $(tail -n 1 "$work/said")"
    [ $(($(date +%s) - began)) -lt "$seconds" ] || give_up "the temporary etcd has not repeated the log after $seconds s"
    sleep 0.2
done
hash() { ask endpoint hashkv --rev="$1" --write-out=json; } # as in send-wal.sh
client snapshot save "$work/db" >"$work/said" 2>&1 || give_up "its data cannot be read: $(last_words "$work/said")"
cat -- "$work/db" || exit 1
{
    # A hash covers what was written since the last compaction.
    [ "$compacted" = 0 ] || ask compact --physical "$compacted" >/dev/null
    answer=$(hash "$revision") || answer=$(hash 0)
    report hash "$(echo "$answer" | base64 -w0)"
} >&2
