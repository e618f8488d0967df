# Saves the data of a stopped member as a snapshot, including what is only in its write-ahead log. The data is not
# changed: a copy of it is started as a temporary cluster of one member, which takes all entries of the WAL for
# committed. temporary-etcd.sh and pack.sh come before this.
#   $1  seconds that etcd may take to start   $2  how many bytes of the last WAL file are valid
#   $3  what to append there, as octal escapes: an entry that commits all entries before it (see etcdops/formats/etcd_files/wal.py)
#   $4  the folder with etcd's binaries
# The snapshot goes to standard output; facts about it, or the error, go to standard error, as in snapshot.sh.
find_member
programs=$4 seconds=$1 home=/var/lib/etcd data=$member_data
for each in "$home"/.etcdops-salvage.*; do # left by killed runs, and large
    [ ! -d "$each" ] || kill -0 "${each##*.}" 2>/dev/null || rm -rf -- "$each"
done
mkdir -- "$home/.etcdops-salvage.$$" && work=$home/.etcdops-salvage.$$ || exit 1

! member_runs || give_up 'etcd runs'
[ -d "$member_wal" ] || [ -f "$data/member/snap/db" ] || give_up "there is no data in $data"
size=$(($(du -c -s -k "$data/member/snap" "$member_wal/." 2>/dev/null | tail -n 1 | cut -f1) << 10)) # the WAL may be on another disk
free=$(($(stat -f -c '%a * %S' -- "$home")))
[ "$free" -gt $((size * 2)) ] || give_up "$(size_text "$free") free for $home, $(size_text $((size * 2))) needed for a copy and a snapshot"
start_copy() { # LENGTH RECORD
    mkdir -p -- "$work/data/member/wal" &&
        cp -a --reflink=auto -- "$data/member/snap" "$work/data/member" &&
        cp -a --reflink=auto -- "$member_wal/." "$work/data/member/wal" || give_up 'the data cannot be copied'
    for log in "$work"/data/member/wal/*.wal; do :; done # the last
    length=$(stat -c %s -- "$log")
    # shellcheck disable=SC2059,SC2015 # the escapes are the format
    truncate -s "$1" -- "$log" && printf "$2" >>"$log" || give_up 'the copy cannot be written'
    [ "$(stat -c %s -- "$log")" -ge "$length" ] || truncate -s "$length" -- "$log" || exit 1
    start_temporary_etcd --name salvage --force-new-cluster
}
ahead=
if [ "$2" = 0 ] || ! start_copy "$2" "$3"; then # 0: the files of its WAL are gone or empty
    # etcd writes its WAL and its database side by side, and a power cut may cost the WAL more. Whatever is in the database
    # is committed, so it has everything.
    ahead=yes
    rm -rf -- "$work/data"
    restore_snapshot "$data/member/snap/db" --skip-hash-check --data-dir "$work/data" --name salvage \
        --initial-cluster salvage=https://127.0.0.1:1 --initial-advertise-peer-urls https://127.0.0.1:1 >"$work/said" 2>&1 ||
        give_up "its database cannot be read: $(last_words "$work/said")"
    start_temporary_etcd --name salvage --initial-cluster salvage=https://127.0.0.1:1 ||
        give_up 'the temporary etcd does not start'
fi
client snapshot save "$work/db" >"$work/said" 2>&1 ||
    give_up "the copy of the data cannot be read: $(last_words "$work/said")"
revision=$(number revision <"$work/status")
pack "$work/db" || exit 1
{
    report taken "$(date +%s)"
    report revision "$revision"
    report token "$(member_token)"
    report version "$(sed -n 's/.*"version":"\([^"]*\)".*/\1/p' "$work/status")"
    report times "$(base64 -w0 /var/lib/etcdops/times 2>/dev/null)"
    report members ''
    report identity "$(base64 -w0 /etc/etcd/identity.json 2>/dev/null)"
    report ahead "$ahead"
    report keys "$(ask get '' --prefix --count-only --rev="$revision" --write-out=fields | sed -n 's/^"Count" : //p')"
    report hash "$(ask endpoint hashkv --rev="$revision" --write-out=json | base64 -w0)"
} >&2
