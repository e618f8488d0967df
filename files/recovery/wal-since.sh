# Sends this member's WAL, and says where it begins. wal-files.sh and pack.sh come before this.
#   $1  the id of its cluster   $2  from which revision on it is needed
#   $3, $4  the oldest revision that is of use, and the first that is not any more
# The WAL goes to standard output, the record of where to begin, or the error, to standard error.
find_start "$1" 2 "$2" "$3" 4
[ "${revision:-$4}" -lt "$4" ] || give_up 'its WAL no longer has these revisions, or the host has not recorded their position in it'
report start "$revision $entry" >&2
log_files "$((entry + 1))"
# shellcheck disable=SC2086 # several files
pack_gently $files
