# At which revision each cluster on this host was when: what record-times.sh has
# written, and the copies beside data that was set aside.
# shellcheck disable=SC2154 # common.sh sets $tab
for times_folder in /var/lib/etcdops /var/lib/etcd/aside-*; do
    { read -r times_cluster <"$times_folder/times.cluster"; } 2>/dev/null || continue
    # Only the first has entries, but an older etcdops has not written it.
    for times_files in times.applied 'times.compacted times'; do
        # shellcheck disable=SC2086 # several files
        report "times$tab$times_cluster" \
            "$(cd "$times_folder" && cat $times_files 2>/dev/null | base64 -w0)"
    done
done
