# Restores a snapshot into a temporary etcd and reports what it holds. temporary-etcd.sh comes before this.
#   $1  folder of etcd's binaries, empty for those of this host's member   $2  the snapshot   $3  a folder with space for a copy of it
#   $4  seconds that etcd may take to start   $5  revision to hash at   $6  --skip-hash-check, for a raw database
# Everything that it created is deleted at the end.
programs=$1 snapshot=$2 seconds=$4 revision=$5
find_member
[ -n "$programs" ] || programs=$(member_programs)
work=$(mktemp -d "$3/drill.XXXXXXXX") || exit 1
shift 5

restore_snapshot "$snapshot" "$@" --data-dir "$work/data" --name drill --initial-cluster-token "drill-$$" \
    --initial-cluster drill=https://127.0.0.1:1 --initial-advertise-peer-urls https://127.0.0.1:1 >"$work/said" 2>&1 ||
    give_up "etcd refuses to restore it: $(last_words "$work/said")"
start_temporary_etcd --name drill --initial-cluster drill=https://127.0.0.1:1
report revision "$(number revision <"$work/status")"
report keys "$(ask get '' --prefix --count-only --write-out=fields | sed -n 's/^"Count" : //p')"
report hash "$(ask endpoint hashkv --rev="$revision" --write-out=json | base64 -w0)"
