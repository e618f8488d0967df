# What etcdops-backup.service runs, with its settings and after client.sh.  inv snapshot.schedule replaces it.
# One member makes the backup, the others end at once: they take turns, and the leader stands in for a member that
# does not answer.  Reads only: a lock in etcd would be a key of its own, and none can be written when the quota is full.
set -u
umask 077
export LC_ALL=C
unset ETCDCTL_ENDPOINTS ETCDCTL_CACERT ETCDCTL_CERT ETCDCTL_KEY # the unit of an earlier release sets them

pass() { echo "no backup by this member: $*"; exit 0; }
fail() { printf 'backup failed: %s\n' "$*" >&2; exit 1; } # echo may read a backslash in it
field() { sed -n "s/^\"$1\" : \"\{0,1\}\([^\"]*\).*/\1/p" | head -n 1; } # of etcdctl's --write-out=fields
part() { printf '%s\n' "$2" | cut -d '|' -f "$1"; } # NUMBER LINE
json() { printf '%s\n' "$1" | sed 's/[\\"]/\\&/g; s/.*/"&"/'; }
list() { [ -z "$1" ] || printf '%s\n' "$1" | sed 's/[\\"]/\\&/g; s/,/", "/g; s/.*/"&"/'; }
reason() { printf '%s\n' "$said" | sed 's/.* desc = \(.*\)"}$/\1/' | grep -v '^{' | head -n 1 | tr -d '\\"'; } # as etcdctl logs it

[ -z "$member_manager" ] || member_runs || pass 'its container does not run'

# Who has the turn: the voters in the order of their ids, the next one in each period.  The clocks of the members need
# to agree within half a period only.  Without an answer nobody knows whether another member makes the backup: only where
# etcd does not run at all, the leader is sure to stand in.
for pause in 2 2 0; do # an election may be going on
    said=$(client endpoint status --write-out=fields 2>&1)
    status=$(printf '%s\n' "$said" | grep '^"')
    me=$(printf %x "$(echo "$status" | field MemberID)")
    leader=$(printf %x "$(echo "$status" | field Leader)")
    [ "$leader" = 0 ] || break
    case $said in *'connection refused'*) pass 'its etcd does not run' ;; esac
    sleep $pause
done
[ -n "$status" ] || fail "its etcd does not answer: $(reason)"
[ "$leader" != 0 ] || fail 'it knows of no leader, so perhaps no member makes one'
said=$(client member list 2>&1) || fail "it cannot tell who the members are: $(reason)"
# id|state|name|peer URLs|client URLs|learner
members=$(printf '%s\n' "$said" | grep '^[0-9a-f]*, ' | sed 's/, /|/g' | sort)
own=$(printf '%s\n' "$members" | grep "^$me|") || fail 'it is not in the list of members'
member=$(part 3 "$own")
# etcd gives this peer URL to a member that is restored without flags.
if [ "$(part 4 "$own")" = http://localhost:2380 ] && grep -qs '^ETCD_INITIAL_CLUSTER=.*,' /etc/etcd/etcd.conf; then
    fail 'this member is a cluster of its own, probably after a restore by hand; inv status'
fi
[ "${own##*|}" = false ] || pass 'it is a learner'
voters=$(printf '%s\n' "$members" | grep -x '[^|]*|started|.*|false') || fail 'no member has started'
now=$(date +%s)
period=$(((now - ETCDOPS_OFFSET + ETCDOPS_EVERY / 2) / ETCDOPS_EVERY))
next=$(printf '%s\n' "$voters" | sed -n "$((period % $(printf '%s\n' "$voters" | grep -c .) + 1))p")
turn=${next%%|*}
turn_name=$(part 3 "$next")
turn_urls=$(part 5 "$next")
# The deputy stands in if that member's data differs. On the leader's own turn, it is the first other voter.
deputy=$leader
[ "$turn" != "$leader" ] || deputy=$(part 1 "$voters" | grep -vx -m 1 "$leader")
[ "$turn" = "$me" ] || [ "$deputy" = "$me" ] || pass "it is $turn_name's turn"
statuses=$(endpoint_statuses 5s | of_cluster "$(echo "$status" | field ClusterID)")
if [ "$turn" != "$me" ]; then
    turn_url=${turn_urls%%,*} # it may speak http and https; authentication may want a certificate
    for url in $(echo "$turn_urls" | tr , ' '); do
        case $url in "${ENDPOINT%%:*}":*) turn_url=$url ;; esac
    done
    # Not `endpoint health`: that says no under an alarm such as NOSPACE, too.
    # shellcheck disable=SC2086 # the words of $SECURE
    if said=$(timeout 15 etcdctl --endpoints="$turn_url" $SECURE get etcdops --keys-only --write-out=fields 2>/dev/null); then
        is_missing_writes "$statuses" "$(echo "$said" | field Revision)" "$(echo "$said" | field MemberID)" ||
            pass "it is $turn_name's turn"
        echo "$turn_name, whose turn it is, holds different data: this member stands in"
    else
        [ "$leader" = "$me" ] || pass "it is $turn_name's turn"
        echo "$turn_name, whose turn it is, does not answer: its leader stands in"
    fi
fi

notice() { [ ! -r /usr/local/lib/etcdops/notify ] || sh /usr/local/lib/etcdops/notify "$@" || :; } # EVENT [TEXT]
notice start

# What must not be older than what the cluster has acknowledged.  An election may be going on.
agreed() { client get etcdops --keys-only --write-out=fields 2>/dev/null | field Revision; }
asked=
for pause in 2 2 0; do
    asked=$(agreed)
    [ -z "$asked" ] || break
    sleep $pause
done
[ -n "$asked" ] || fail 'this member cannot read what the cluster has agreed on: it is without a quorum'
# Nothing else stops under this alarm: backups of what is damaged would push out the good ones.
alarms=$(client endpoint status --write-out=fields 2>/dev/null) || fail 'its etcd does not answer any more'
case $(echo "$alarms" | grep '^"Errors"') in
*alarm:CORRUPT*) fail 'the alarm CORRUPT is on: its members differ, and the backups stay as they are; inv status' ;;
esac
! is_missing_writes "$statuses" "$asked" "$(echo "$status" | field MemberID)" ||
    fail 'this member holds different data from the others; inv check-data'

dir=$ETCDOPS_DIR
[ -d "$dir" ] || fail "$dir is not there"
exec 9<"$dir" || exit 1
flock -n 9 || fail 'another one is under way'
work=$dir/.part
file=
clean() { rm -rf -- "$work" && { [ -z "$file" ] || rm -f -- "$file"; }; }
trap clean EXIT
trap 'exit 143' HUP INT TERM
rm -rf -- "$work" # of a run that was killed
mkdir -- "$work" || fail "nothing can be written to $dir"

# The newest $1 stay, and the one just made.  What was not written here has no such name, or no manifest beside it, and
# is neither counted nor removed; nor is what is dated in the future, where a clock is or was wrong, nor the newest of
# an id that the cluster had before: it may have been built anew, empty, and that is what was in it.
name=
cluster_id=$(printf %x "$(echo "$status" | field ClusterID)")
token=$(sed -n 's/^ETCD_INITIAL_CLUSTER_TOKEN="\(.*\)"$/\1/p' /etc/etcd/etcd.conf 2>/dev/null)
today=$(date -u -d "@$now" +%Y%m%d%H%M%S)
prune() {
    left=$1
    ids=" $cluster_id "
    set -- # newest first
    for path in "$dir/$ETCDOPS_CLUSTER"-[0-9][0-9][0-9][0-9][0-9][0-9][0-9][0-9]T[0-9][0-9][0-9][0-9][0-9][0-9]Z-r[0-9]*.json; do
        base=${path%.json}
        case ${base##*Z-r} in *[!0-9]*) continue ;; esac
        taken=${base%Z-r*}
        taken=${taken##*-}
        [ "${taken%T*}${taken#*T}" -le "$today" ] || continue
        [ ! -f "$base.db" ] || [ "$base" = "$dir/$name" ] || set -- "$base" "$@"
    done
    for base; do
        id=$(sed -n 's/^ *"cluster_id": "\(.*\)",$/\1/p' "$base.json")
        case $ids in *" ${id:-$cluster_id} "*) ;; *) ids="$ids$id " && continue ;; esac
        [ $((left -= 1)) -lt 0 ] || continue
        [ ! -e "$base.keep" ] && [ ! -L "$base.keep" ] || continue # snapshot.keep, if this directory is also the store
        rm -f -- "$base.json" && rm -f -- "$base.db" && echo "removed ${base##*/}: the newest $ETCDOPS_KEEP stay" || :
    done
}
prune "$ETCDOPS_KEEP" # a keep that was lowered since makes the room that it was lowered for

size=$(echo "$status" | field DBSize)
need=$((size + size / 10 + (16 << 20)))
own_disk=
disk=$(stat -c %d -- "$dir")
# The write-ahead log may be on another disk than the data.
if [ "$disk" = "$(stat -c %d /var/lib/etcd 2>/dev/null)" ] ||
    [ "$disk" = "$(stat -L -c %d "$member_wal" 2>/dev/null)" ]; then
    # A full disk stops the member: it must have room to grow, and to be defragmented.
    need=$((need + size + (1 << 30)))
    own_disk=' as etcd itself has its data on that disk; set backup.schedule.dir to another one, or a smaller keep'
fi
free=$(($(stat -f -c '%a * %S' -- "$dir")))
[ $free -ge $need ] || fail "no room in $dir: $(size_text "$free") free, $(size_text "$need") needed$own_disk"

client snapshot save "$work/db" >"$work/said" 2>&1 || fail "etcd did not give the snapshot: $(last_words "$work/said")"
# A restore may have replaced the cluster since the first question.  Under the old id, this backup would push out the
# last one of the old cluster.
status=$(client endpoint status --write-out=fields 2>/dev/null) || fail 'its etcd does not answer any more'
[ "$(printf %x "$(echo "$status" | field ClusterID)")" = "$cluster_id" ] ||
    fail 'the cluster was replaced while the backup was made, as by inv restore'
size=$(stat -c %s -- "$work/db")
[ $((size % 512)) = 32 ] || fail "the snapshot has $size bytes, which is no multiple of 512 and the 32 of its digest"
sum=$(head -c -32 -- "$work/db" | sha256sum)
[ "${sum%% *}" = "$(tail -c 32 -- "$work/db" | od -An -v -tx1 | tr -d ' \n')" ] ||
    fail 'the snapshot arrived damaged: its digest is not that of its content'
etcdutl=etcdutl
command -v etcdutl >/dev/null || etcdutl=etcdctl # 3.4
found=$($etcdutl snapshot status "$work/db" --write-out=fields 2>"$work/said") ||
    fail "the snapshot cannot be read: $(last_words "$work/said")"
revision=$(echo "$found" | field Revision)
if [ "${revision:-0}" -lt "$asked" ]; then
    # Compaction may have removed the newest revisions, if they were deletions: then nothing was written since, either.
    [ "$(agreed)" = "$asked" ] || fail "the snapshot is of revision ${revision:-0}, and the cluster was at $asked before"
    revision=$asked
fi
keys=$(client get '' --prefix --count-only --consistency=s --rev="$revision" --write-out=fields 2>/dev/null | field Count)
sum=$(sha256sum <"$work/db")
sum=${sum%% *}
name=$ETCDOPS_CLUSTER-$(date -u -d "@$now" +%Y%m%dT%H%M%SZ)-r$revision

# The manifest, as `inv backup` writes it.  No hash: for that etcd would read all of its database once more.
{
    echo '{'
    echo '  "format": 1,'
    echo '  "purpose": "backup",'
    echo "  \"cluster\": $(json "$ETCDOPS_CLUSTER"),"
    echo "  \"cluster_id\": \"$cluster_id\","
    echo "  \"token\": $(json "$token"),"
    echo "  \"member\": $(json "$member"),"
    echo "  \"member_id\": \"$me\","
    echo "  \"etcd_version\": $(json "$(echo "$status" | field Version)"),"
    echo "  \"taken\": \"$(date -u -d "@$now" +%Y-%m-%dT%H:%M:%SZ)\","
    echo "  \"revision\": $revision,"
    echo "  \"keys\": ${keys:-null},"
    echo '  "hash": null,'
    echo '  "compact_revision": null,'
    echo '  "members": ['
    comma=
    printf '%s\n' "$members" | while IFS='|' read -r id _ name_ peers clients is_learner; do
        [ -z "$comma" ] || echo ','
        comma=1
        printf '    {"id": "%s", "name": %s, "peer_urls": [%s], "client_urls": [%s], "learner": %s}' \
            "$id" "$(json "$name_")" "$(list "$peers")" "$(list "$clients")" "$is_learner"
    done
    echo
    echo '  ],'
    echo '  "times": ['
    recorded_times "$(echo "$status" | field ClusterID)" | grep -aEx '[0-9TZ:-]+ [0-9]+' | sed -e 's/.*/    "&"/' -e '$!s/$/,/'
    echo '  ],'
    echo '  "scheduled": true,'
    echo "  \"size\": $size,"
    echo "  \"sha256\": \"$sum\","
    echo "  \"tool_version\": $(json "$ETCDOPS_VERSION"),"
    echo '  "encrypted": false, "recipients": [], "retention": null,'
    echo "  \"stored_size\": $size,"
    echo "  \"stored_sha256\": \"$sum\""
    echo '}'
} >"$work/json" || fail 'its manifest cannot be written'

# The manifest last: what has none is no backup.
to_disk "$work/db" "$work/json" || exit 1
file=$dir/$name.db
mv -fT -- "$work/db" "$file" && mv -fT -- "$work/json" "$dir/$name.json" || exit 1
file=
to_disk "$dir"
result="backup $name: $size bytes, in $(($(date +%s) - now)) s"
echo "$result"

prune $((ETCDOPS_KEEP - 1)) # never the one just made, whatever the clock says
notice success "$result"
