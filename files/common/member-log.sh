# Functions that read the warnings of the member. pod-log.sh comes before this.
# shellcheck disable=SC2154 # member.sh sets the variables of the member

report_unseen_log() { # reports "log_unseen" and why, if the warnings cannot be read
    log_pid=${member_pid:-${main_pid:-$(member_property MainPID 2>/dev/null)}}
    log_setting=$(environment_of "$log_pid" 2>/dev/null |
        grep -Ex 'ETCD_LOG_(LEVEL=(error|panic|fatal)|FORMAT=console|OUTPUTS=/[^,]*)' |
        head -n 1)
    if [ -n "$log_setting" ]; then
        report log_unseen "etcd runs with $log_setting"
    elif ! command -v awk >/dev/null; then
        report log_unseen "its host has no awk"
    elif [ -z "$member_unit" ] && ! { [ "$member_kind" = kubeadm ] && has_pod_log; }
    then
        report log_unseen "etcdops cannot read the log of its container"
    fi
}

# MESSAGE SINCE [MATCH]: prints the warnings whose message begins so. SINCE is @SECONDS,
# and MATCH is for journalctl.
logged_warnings() {
    log_pattern="\"level\":\"warn\".*\"msg\":\"$1"
    if [ -n "$member_unit" ]; then
        nice -n 19 journalctl --unit="$member_unit" --since="$2" ${3:+"$3"} \
            --output=cat --no-pager 2>/dev/null | grep -a "$log_pattern"
    elif [ "$member_kind" = kubeadm ]; then
        pod_log | grep -a "$log_pattern" | pod_lines_since "$2"
    fi
}
