# Records at which revision the cluster is, because etcd's data has no times: 2026-12-20T14:31:02Z 81240
# etcdops-times.timer runs it. The file keeps the newest $records lines that etcd's history still has. Those that were
# compacted go to FILE.compacted, because a member's log reaches back further.
set -u
export LC_ALL=C
file=$1 # systemd sets $STATE_DIRECTORY only from 240 on
wal=${2:-$member_wal}

# First of all, because a full disk may be why etcd does not answer.
if [ "$percent" = 0 ]; then rm -rf -- "$wal/../old-wal"; else shrink_old_wal "$wal" "$percent"; fi

# The answer to a read names the cluster and its newest revision, even if the read is of an older one.
ask() {
    said=$(client --command-timeout=10s get etcdops --keys-only --write-out=fields "$@" 2>/dev/null)
    revision=$(printf '%s\n' "$said" | sed -n 's/^"Revision" : //p')
}
# Which entry of its log the member has come to. It is asked before the revision is: an entry that comes in between may
# count twice, but none is left out.
entry=$(client --command-timeout=10s endpoint status --write-out=json 2>/dev/null | number raftAppliedIndex)
read -r _ oldest 2>/dev/null <"$file" || oldest=0
first=1
ask --rev="${oldest:-0}"
if [ -z "$revision" ]; then # the oldest one was compacted, or is from before a restore
    ask
    [ -n "$revision" ] || exit 0 # etcd does not run, or has no quorum
    first=$(timeout 5 $CLIENT watch etcdops --rev=1 --write-out=json 2>/dev/null | number CompactRevision)
fi
# A cluster that was built anew on this host has the same revisions again, and had them at other times.
cluster=$(printf '%s\n' "$said" | sed -n 's/^"ClusterID" : //p')
if [ "$cluster" != "$(cat -- "$file.cluster" 2>/dev/null)" ]; then
    rm -f -- "$file" "$file.compacted" "$file.reached" "$file.applied"
    echo "$cluster" >"$file.cluster"
fi
now=$(date -u -d "@$(($(date +%s) + 1))" +%Y-%m-%dT%H:%M:%SZ) # rounded up, so that nothing in this revision was written later
# How far the cluster has come. If it is ever behind that, old data has come back, for example with a snapshot of the disk:
# then the time is added, and the line stays, because the cluster soon has such revisions again.
reached='' behind_since=''
read -r _ reached behind_since 2>/dev/null <"$file.reached"
if [ -z "$behind_since" ]; then
    if [ "$revision" -ge "${reached:-0}" ]; then
        reached=$revision
    elif ! endpoint_statuses 5s | of_cluster "$cluster" | is_outvoted revision -ge "$reached"; then
        behind_since=" $now" # not if only this member has lost writes
    fi
    echo "$cluster $reached$behind_since" >"$file.reached"
fi
lines() { # TEST: the lines of $file whose revision passes it, compared with the first one of the history
    tail -n $((records - 1)) -- "$file" | while read -r time old; do
        [ "${old:-0}" "$1" "${first:-1}" ] && [ "$old" -le "$revision" ] && [ "$old" -gt 0 ] && echo "$time $old"
    done
} 2>/dev/null
publish() { # PATH: replaces it with $file.new, which a power cut must not leave empty
    to_disk "$file.new" && mv -fT -- "$file.new" "$1" && to_disk "${1%/*}"
}
compacted=$(lines -lt)
if [ -n "$compacted" ]; then
    {
        tail -n $((records - 1)) -- "$file.compacted" 2>/dev/null
        echo "$compacted"
    } >"$file.new" && publish "$file.compacted"
fi
{
    lines -ge
    echo "$now $revision"
} >"$file.new" 2>/dev/null && publish "$file"

# TIME REVISION ENTRY, because the log itself has neither times nor revisions
[ -z "$entry" ] || {
    tail -n $((records - 1)) -- "$file.applied" 2>/dev/null | while read -r time old before; do
        [ "${before:-0}" -le "$entry" ] && [ "${before:-0}" -gt 0 ] && echo "$time $old $before"
    done
    echo "$now $revision $entry"
} >"$file.new" 2>/dev/null && publish "$file.applied"

# Only while etcd serves: if its database is damaged, old files may be all that has its writes.
[ "$percent" = 0 ] || keep_old_wal "$wal" "$minutes"
