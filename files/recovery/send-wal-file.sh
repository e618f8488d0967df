# Sends one file of a write-ahead log, and reports whether the WAL goes on after it.
#   $1  the folder of the WAL   $2  the number of the file
#   $3  'urgent' to send it at full speed
# The file goes to standard output; the report, or the error, goes to standard error.
# find-wal-file.sh and pack.sh come before this.
cd -- "$1" 2>/dev/null || give_up 'its WAL is not there any more'
open_file "$2" >&2
# shellcheck disable=SC2154 # open_file sets it
if [ "${3-}" = urgent ]; then pack "$file"; else pack_gently "$file"; fi
