# Every 30 seconds, etcd deletes all but the newest files of its log. Links in old-wal
# keep them, because `restore --at` can repeat a log. That folder is beside the log, so
# that it is on the same disk and goes when the log goes. Only a file that has no other
# link takes space of its own.

# Bytes that must stay free for the member: new files of its log, and a growing database
room_for_member=$((512 << 20))

keep_old_wal() { # WAL MINUTES: links the files in WAL, and deletes those that are older
    [ -d "$1" ] || return 0
    [ -d "$1/../old-wal" ] || mkdir -m 700 -- "$1/../old-wal" || return 0
    ln -- "$1"/*.wal "$1/../old-wal" 2>/dev/null # those that are there stay as they are
    find "$1/../old-wal" -name '*.wal' -links 1 -mmin "+$2" -exec rm -f -- {} +
}

# WAL PERCENT: deletes the oldest files until the others take at most this share of the
# space that would be free without them, and leave the member its room.
shrink_old_wal() {
    old_files=$(find "$1/../old-wal" -name '*.wal' -links 1 \
        -exec stat -c '%s %n' -- {} + 2>/dev/null | LC_ALL=C sort -r -k 2)
    [ -n "$old_files" ] || return 0
    room=$(stat -f -c '%a * %S' -- "$1/../old-wal") || return 0
    # shellcheck disable=SC2004 # it holds a product, not a number
    room=$(($room))
    for size in $(printf '%s\n' "$old_files" | cut -d ' ' -f 1); do
        room=$((room + size))
    done
    share=$((room * $2 / 100))
    if [ "${member_kind:-}" = kubeadm ]; then # its upgrade copies them to /etc
        for_copy=$(($(stat -f -c '%a * %S' /etc/kubernetes || echo "$room") * $2 / 100))
        share=$((share < for_copy ? share : for_copy))
    fi
    spare=$((room - room_for_member))
    left=$((share < spare ? share : spare))
    printf '%s\n' "$old_files" | while read -r size old_file; do # the newest first
        left=$((left - size))
        [ "$left" -ge 0 ] || rm -f -- "$old_file"
    done
}
