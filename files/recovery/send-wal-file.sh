# Sends one file of a write-ahead log, and reports whether the WAL goes on after it.
#   $1  the folder of the WAL   $2  the number of the file
# The file goes to standard output; the report, or the error, goes to standard error.
# find-wal-file.sh and pack.sh come before this.
cd -- "$1" 2>/dev/null || give_up 'its WAL is not there any more'
open_file "$2" >&2
# shellcheck disable=SC2154 # open_file sets it
pack_gently "$file"
