# Finds a file of the write-ahead log in the current folder. If etcd has deleted it, it
# may still be in ../old-wal (old-wal.sh).
find_file() { # NUMBER: sets $file
    sequence=$(printf %016x "$1")
    for file in "$sequence"-*.wal ../old-wal/"$sequence"-*.wal; do
        [ ! -e "$file" ] || return 0
    done
    return 1
}

open_file() { # NUMBER: sets $file, and reports whether the WAL goes on after it
    # Asked first: etcd begins the next file only when this one is complete.
    ! find_file $(($1 + 1)) || report goes_on yes
    find_file "$1" || give_up "its WAL has no file $1 any more"
}
