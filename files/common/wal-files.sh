# Finds the files of this member's write-ahead log. A file is called SEQUENCE-INDEX.wal, both hexadecimal; INDEX is its first
# entry. Those that etcd has deleted since may still be in ../old-wal (old-wal.sh).
find_member
cd -- "$member_wal" || give_up 'its WAL is not there'
log_names() { { ls && ls ../old-wal; } 2>/dev/null | grep -x '[0-9a-f]*-[0-9a-f]*\.wal' | sort -u; }
first_entry() { # FILE
    index=${1#*-}
    echo $((0x${index%.wal}))
}
# ENTRY: sets $files to those from the one on in which this entry is
log_files() {
    files=
    for name in $(log_names); do
        [ "$(first_entry "$name")" -gt "$1" ] || files=
        [ -e "$name" ] || name=../old-wal/$name
        files="$files $name"
    done
}
# Clients of etcd must not feel it. Linux shares the processors among sessions first (autogroup), and `nice` counts only
# within one of them.
read_log() {
    { echo 10 >/proc/self/autogroup; } 2>/dev/null
    # shellcheck disable=SC2086 # several files
    nice -n 19 ionice -c 3 cat -- $files
}
# CLUSTER FIELD VALUE OLDEST MOST: finds where to begin. Sets $time, $revision and $entry to the last record of
# record-times.sh whose FIELD, 1 for time or 2 for revision, is not above VALUE. If the newest MOST files do not go back to
# it, or its revision is below OLDEST, a later record counts. All are empty if there is none of this cluster: the entries
# of one that was here before a restore had the same numbers. $newest is the first of the newest MOST files.
find_start() {
    command -v awk >/dev/null || give_up 'it has no awk, which reads the WAL; install mawk or gawk'
    newest=$(log_names | tail -n "$5" | head -n 1)
    [ -n "$newest" ] || give_up 'it has no WAL'
    time='' revision='' entry=''
    [ "$(cat /var/lib/etcdops/times.cluster 2>/dev/null)" = "$1" ] || return 0
    # shellcheck disable=SC2046 # three words
    set -- $(LC_ALL=C awk -v field="$2" -v value="$3" -v oldest="$4" -v first="$(first_entry "$newest")" '
        NF < 3 || $2 < oldest || $3 + 1 < first { next }
        found && $field > value { exit }
        { found = $0 }
        END { print found }' /var/lib/etcdops/times.applied 2>/dev/null)
    [ $# != 3 ] || time=$1 revision=$2 entry=$3
}
