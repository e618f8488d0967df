# Sends this member's write-ahead log, from the file on in which an entry is, and says what the member holds. client.sh,
# report-member.sh, wal-files.sh and replay-memory.sh come before this.
#   $1  the first entry that is needed
# The log alone goes to standard output; facts about it, or the error, go to standard error.
set -u
[ "${pid:-0}" != 0 ] || give_up 'etcd does not run here'
status() { client --command-timeout=5s endpoint status --write-out=json 2>/dev/null; }
hash() { client --command-timeout=120s endpoint hashkv --rev="$1" --write-out=json 2>/dev/null; }
status=$(status) || give_up 'etcd does not tell its status'
revision=$(echo "$status" | number revision)
{
    report taken "$(date +%s)"
    report_member "$status" "$(client --command-timeout=5s member list --write-out=json 2>/dev/null)"
    report revision "$revision"
    # Old releases give no hash of the revision to which they are compacted, unless they are asked for the newest.
    answer=$(hash "$revision") || answer=$(hash 0)
    report hash "$(echo "$answer" | base64 -w0)"
    # Asked last: by now the member has applied every entry that led to this revision. The log itself says too late which
    # of its entries are committed.
    applied=$(status | number raftAppliedIndex)
    [ -n "$applied" ] || give_up 'etcd does not tell its status'
    report applied "$applied"
} >&2

log_files "$1"
# shellcheck disable=SC2086 # several files
set -- "$1" $files
[ $# -gt 1 ] || give_up 'it has no log'
index=$(first_entry "${2##*/}")
[ "$index" -le "$1" ] || give_up "its log begins with entry $index, and entry $1 is needed"
shift
# Better now than after minutes. etcd begins a new file after 64 MB, and nobody knows how much of the newest is in use.
require_memory $((($# - 1) * 64000000))
exec cat -- "$@"
