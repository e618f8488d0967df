# Sends one file of a write-ahead log, and reports whether the log goes on after it.
#   $1  the folder of the log   $2, $3  the numbers of this file and of the next one
# The file goes to standard output; the report, or the error, goes to standard error.
find_file() { # NUMBER: sets $file. etcd may have deleted it since it was listed.
    for file in "$1"-*.wal ../old-wal/"$1"-*.wal; do
        [ ! -e "$file" ] || return 0
    done
    return 1
}
cd -- "$1" 2>/dev/null || give_up 'its log is not there any more'
# Asked first: etcd begins the next file only when this one is complete.
! find_file "$3" || report goes_on yes >&2
find_file "$2" || give_up "its log has no file $2"
# Clients of etcd must not feel it. Linux shares the processors among sessions first
# (autogroup), and `nice` counts only within one of them.
{ echo 10 >/proc/self/autogroup; } 2>/dev/null
exec nice -n 19 ionice -c 3 cat -- "$file"
