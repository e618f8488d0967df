# Sends this member's WAL from the file that has an entry, without its first bytes.
#   $1  the entry   $2  the number of bytes to skip
# The WAL goes to standard output, and an error to standard error.
# wal-files.sh and pack.sh come before this.
log_files "$1"
skip=$2
# shellcheck disable=SC2154 # log_files sets it
for file in $files; do
    size=$(stat -L -c %s -- "$file") || exit 1
    if [ "$skip" -lt "$size" ]; then
        pack_open_file "$skip" 5<"$file" || exit 1
        skip=0
    else
        skip=$((skip - size))
    fi
done
