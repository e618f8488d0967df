# Sums up which client has written how much, from this member's WAL. wal-files.sh comes before this. $program has
# who-writes.awk.
#   $1  the id of its cluster   $2  since when, such as 2026-12-20T14:31:02Z   $3  how the keys begin, in hexadecimal
# It reports since when the sums are, and what who-writes.awk finds.
find_start "$1" 1 "$2" 0 16
report since "$time"
log_files "${entry:-$(first_entry "$newest")}"
total=$(($(stat -L -c %s -- $files | tr '\n' +) 0))
read_log | LC_ALL=C nice -n 19 awk -v total="$total" -v first="$((${entry:-0} + 1))" -v wanted="$3" "$program"
