# The log of kubeadm's etcd, as the kubelet keeps it: a file for each start of the
# container, and older parts of it with a date in their names. A line looks like this:
#   2026-12-20T14:31:02+01:00 stderr F {"level":"info","ts":"2026-12-20T13:31:02Z",...

# ENDING: prints the names of the files, the oldest first. The UID of a static pod has
# 32 digits; that of a pod which only has such a name has 36.
pod_log_files() {
    ls -dtr /var/log/pods/kube-system_etcd-*_????????????????????????????????/etcd/*"$1"
} 2>/dev/null

# Docker's shim leaves files of another format there.
has_pod_log() {
    set -- "$(pod_log_files .log | tail -n 1)"
    [ -n "$1" ] && ! head -c 1 -- "$1" | grep -q '{'
}

pod_log() { # prints all lines
    for pod_file in $(pod_log_files ''); do
        case $pod_file in
        *.gz) gzip -dc -- "$pod_file" ;;
        *) cat -- "$pod_file" ;;
        esac
    done 2>/dev/null
}

# SINCE, as date understands it: lets the lines from then on through. etcd's own time is
# in UTC, and the kubelet's is not.
pod_lines_since() {
    awk -v since="$(date -u -d "$1" +%Y-%m-%dT%H:%M:%S)" '
        match($0, /"ts":"/) { logged = substr($0, RSTART + RLENGTH, 19) }
        logged >= since'
}

without_pod_prefix() { sed 's/^[^ ]* std[a-z]* [FP] //'; }

follow_pod_log() { # LINES: prints the newest, and each new one, also of later starts
    pod_file=$(pod_log_files .log | tail -n 1)
    cd "${pod_file%/*}" || exit
    pod_name=${pod_file##*/}
    set -- -n "$1"
    while [ $# -lt 100 ]; do set -- "$@" "$((${pod_name%.log} + $# - 2)).log"; done
    exec tail -q -F "$@" 2>/dev/null
}
