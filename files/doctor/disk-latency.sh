# shellcheck disable=SC2154 # host-facts.sh sets data
# Measures how long the disk of the write-ahead log takes to store one entry: 100 times it writes
# 2300 bytes and calls fdatasync, in a preallocated file, as etcd does. host-facts.sh comes before this.
existing "${LOG:-$data}"
trial=$(mktemp -- "$dir/.etcdops-check.XXXXXXXX") && {
    trap 'rm -f -- "$trial"' EXIT
    trap 'exit 143' HUP INT TERM PIPE
    until=$(($(date +%s) + 5))
    dd if=/dev/zero of="$trial" bs=64k count=8 conv=fdatasync 2>/dev/null &&
        n=0 && while [ "$n" -lt 100 ] && [ "$(date +%s)" -lt $until ]; do
            took=$(dd if=/dev/zero of="$trial" bs=2300 count=1 seek="$n" conv=notrunc,fdatasync 2>&1) || break
            took=${took##* copied, }
            report sync "${took%% *}"
            n=$((n + 1))
        done
    rm -f -- "$trial"
    trap - EXIT HUP INT TERM PIPE
}
