# Keeps the temporary etcd of a replay until standard input ends. Each line there is a
# command of replay/temporary_etcd.py, and an empty line ends its answer.
# temporary-etcd.sh and pack.sh come before this.
#   $1  where to make its folder   $2  seconds that etcd may take to start
#   $3  the folder with etcd's binaries   $4  the snapshot to begin with
# The last two may be relative to its folder, where `receive` puts files.
# shellcheck disable=SC2034,SC2154 # it shares variables with temporary-etcd.sh
exec 2>&1
trap 'end; echo ended' EXIT
seconds=$2 programs=$3 base=$4
database=data/member/snap/db
reserve=$((256 << 20)) # bytes of disk that stay free for a member on this host

for old in "$1"/.etcdops-replay.*; do # of runs that were killed
    owner=${old%.*}
    [ ! -d "$old" ] || kill -0 "${owner##*.}" 2>/dev/null || rm -rf -- "$old"
done
work=$(mktemp -d "$1/.etcdops-replay.$$.XXXXXXXX") && cd -- "$work" || exit 1
# If memory runs out, the kernel ends this etcd, and not a member.
{ echo 1000 >/proc/self/oom_score_adj; } 2>/dev/null

require_room() { # BYTES of disk
    free=$(($(stat -f -c '%a * %S' .))) need=$(($1 + reserve))
    [ $free -gt $need ] ||
        give_up "$(size_text $free) free in ${work%/*}, $(size_text $need) needed"
    free=$(($(sed -n 's/^MemAvailable: *\([0-9]*\) kB$/\1/p' /proc/meminfo) << 10))
    [ $free -gt $((128 << 20)) ] || give_up "only $(size_text $free) of memory is free"
}
size_of() { stat -L -c %s -- "$1"; }

receive() { # NAME SIZE
    unpack >"$1" || exit 1
    [ "$(size_of "$1")" = "$2" ] || give_up "$1 has not arrived whole"
}

# It serves no clients, because its leader never takes a request from it.
has_started() { grep 'serving metrics' said; }
start() {
    [ ! -e release ] || tar -xzf release --no-same-owner || exit 1
    set -- --name replay --initial-cluster-token replay \
        --initial-cluster replay=https://127.0.0.1:1,leader=unix://localhost:1
    if [ -n "$base" ]; then
        require_room "$(size_of "$base")"
        restore_snapshot "$base" "$@" --skip-hash-check --data-dir data \
            --initial-advertise-peer-urls https://127.0.0.1:1 >said 2>&1 ||
            give_up "etcd refuses the snapshot: $(last_words said)"
    fi
    rm -f base release
    export ETCD_UNSAFE_NO_FSYNC=true # old releases have no such flag
    # Without pre-vote it would raise its term whenever we are silent for a second.
    start_temporary_etcd "$@" --pre-vote --max-wals 0 --snapshot-count 5000 ||
        give_up 'the temporary etcd does not start'
    report port "$port"
    ! grep -q 'resume scheduled compaction' said || report resumes_compaction yes
}

# Gives etcd the raft message that follows the command, as its peer would.
post() { # CLUSTER VERSION
    unpack >message || exit 1
    set -- --header "X-Etcd-Cluster-ID: $1" --header "X-Server-Version: $2" \
        "https://127.0.0.1:$((port + 1))/raft"
    if command -v curl; then
        timeout "$seconds" curl --disable --fail --http1.1 --noproxy '*' \
            --cacert ca.pem --cert ./pair.pem --data-binary @message "$@"
    else
        timeout "$seconds" wget --no-config --tries=1 --no-proxy --output-document=- \
            --ca-certificate=ca.pem --certificate=pair.pem --post-file=message "$@"
    fi </dev/null >/dev/null 2>&1 && report posted yes
    rm message
}

# This etcd never starts again, so it needs only the WAL file that it writes to.
tidy() {
    require_room 0
    : >said
    set -- data/member/wal/*.wal
    while [ $# -gt 1 ]; do
        rm -f -- "$1"
        shift
    done
}

why_silent() {
    why=$(grep -E -m 1 '^(panic|fatal error):|"level":"(fatal|panic)"' said)
    why=$(printf '%s\n' "$why" | sed 's/.*"msg":"\([^"]*\)".*/\1/')
    report why "it has stopped${why:+: $why}"
}

# Copies the database to the data directory `copy`. A stopped etcd writes no page.
copy() {
    require_room "$(size_of $database)"
    mkdir -p copy/member/snap && kill -STOP "$etcd" || exit 1
    cp --reflink=auto $database copy/member/snap/db && kill -CONT "$etcd" || exit 1
}

# As `copy`, for an etcd that is not needed any more.
move() {
    { kill -9 "$etcd" && wait "$etcd"; } 2>/dev/null
    etcd=''
    mkdir -p copy/member/snap && mv $database copy/member/snap/db || exit 1
}

defragment() {
    require_room "$(size_of copy/member/snap/db)"
    tool=$programs/etcdutl
    [ -x "$tool" ] || tool=$programs/etcdctl # etcd 3.4
    nice "$tool" defrag --data-dir copy >copy/said 2>&1 ||
        give_up "the defragmentation has failed: $(last_words copy/said)"
}

while read -r command first second; do
    case $command in
    room) require_room "$first" ;;
    receive) receive "$first" "$second" ;;
    start) start ;;
    post) post "$first" "$second" ;;
    tidy) tidy ;;
    why) why_silent ;;
    copy) copy && report folder "${work##*/}" ;;
    move) move && report folder "${work##*/}" ;;
    defrag) defragment ;;
    esac
    echo
done
