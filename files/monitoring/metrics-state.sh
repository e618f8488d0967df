# Reports where node-exporter reads files on this host, and whether etcdops writes its metrics there.
#   TEXTFILES  the folder in config.yaml, or ''
folder=$TEXTFILES
for process in /proc/[0-9]*; do
    [ -z "$folder" ] || break
    IFS= read -r program 2>/dev/null <"$process/comm" || continue
    case $program in prometheus-node | node_exporter) ;; *) continue ;; esac # the kernel keeps 15 letters
    folder=$(tr '\0' ' ' <"$process/cmdline" | sed -n 's/.* --*collector\.textfile\.directory[= ]\([^ ]*\).*/\1/p')
    # Debian's program has a folder without being told
    [ -n "$folder" ] || [ "$program" = node_exporter ] || folder=/var/lib/prometheus/node-exporter
done
[ ! -d "$folder" ] || report exists yes
report textfiles "$folder"
report timer "$(systemctl is-active etcdops-metrics.timer 2>/dev/null)"
