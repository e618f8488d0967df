# Writes what etcd does not know about itself as metrics, for the textfile collector of node-exporter.
#   ETCDOPS_CLUSTER, ETCDOPS_MEMBER, ETCDOPS_TEXTFILES: from etcdops-metrics.service, which runs this with client.sh
# A value that is unknown is left out.  Times are absolute, so that an old file stays true.
set -u
export LC_ALL=C
now=$(date +%s)

metric() { # NAME HELP: the following values belong to it
    name=etcdops_$1
    printf '# HELP %s %s\n# TYPE %s gauge\n' "$name" "$2" "$name"
}
value() { # VALUE [LABELS]
    [ -z "$1" ] || printf '%s{cluster="%s",member="%s"%s} %s\n' "$name" "$ETCDOPS_CLUSTER" "$ETCDOPS_MEMBER" "${2:+,$2}" "$1"
}
seconds() { # 20260102T030405Z or 20260102030405Z: the same as seconds since 1970
    case $1 in 99991231*) echo 253402300799 && return ;; esac # a certificate without an end; `date` of uutils refuses it
    date -u -d "$(echo "$1" | sed 's/^\(....\)\(..\)\(..\)T*\(..\)\(..\)\(..\)Z$/\1-\2-\3 \4:\5:\6/')" +%s
}
dates() { # FILE: when its first certificate begins and ends.  They are text in the binary form; hosts have no openssl
    sed -n '/^-----BEGIN CERT/,/^-----END CERT/p' "$1" | sed '/^-----END/q' | grep -v '^-' | base64 -d 2>/dev/null |
        grep -ao '[0-9]\{12,14\}Z' | head -n 2 | while IFS= read -r date; do
        case $date in
        ??????????????Z) ;;
        [5-9]*) date=19$date ;; # two digits for the year mean 1950 to 2049
        *) date=20$date ;;
        esac
        seconds "$date"
    done
}

certificates() {
    begins='' ends=''
    for file in server peer client ca peer-ca apiserver-etcd-client; do
        path=/etc/etcd/ssl/$file.pem
        [ $file != apiserver-etcd-client ] || path=$(api_server_file etcd-certfile)
        [ -f "$path" ] || continue
        found=$(dates "$path")
        begins="$begins $file=${found%%[!0-9]*}" ends="$ends $file=${found##*[!0-9]}"
    done
    metric certificate_start_timestamp_seconds 'When the certificate becomes valid.'
    for each in $begins; do value "${each#*=}" "certificate=\"${each%=*}\""; done
    metric certificate_end_timestamp_seconds 'When the certificate expires.'
    for each in $ends; do value "${each#*=}" "certificate=\"${each%=*}\""; done
}

recorded() { cat "/var/lib/etcdops/$1" 2>/dev/null; } # what inv has recorded here: the time of a backup, a drill, upkeep

backups() {
    unit=/etc/systemd/system/etcdops-backup.service period=86400 newest=$(recorded backup)
    if [ -f $unit ]; then
        period=$(sed -n 's/^Environment=ETCDOPS_EVERY=//p' $unit)
        dir=$(sed -n 's/^Environment=ETCDOPS_DIR=//p' $unit)
        for path in "$dir/$ETCDOPS_CLUSTER"-[0-9]*T[0-9]*Z-r[0-9]*.json; do
            [ -f "${path%.json}.db" ] || continue
            taken=${path%-r*}
            taken=$(seconds "${taken##*-}") || continue
            [ "$taken" -gt "$now" ] || [ "$taken" -le "${newest:-0}" ] || newest=$taken
        done
        failed=0
        ! systemctl is-failed --quiet etcdops-backup.service || failed=1
        metric backup_failed 'Whether the last scheduled backup that this host tried has failed.'
        value $failed
    fi
    metric backup_newest_timestamp_seconds 'When the newest backup was made that this host knows.'
    value "$newest"
    metric backup_period_seconds 'How often a backup is due: as scheduled, else once a day.'
    value "$period"
    metric restore_tested_timestamp_seconds 'When a backup was last restored as a test.'
    value "$(recorded drill)"
}

recovery_point() {
    # shellcheck disable=SC2046 # two numbers
    set -- $(recorded recovery-point) '' ''
    metric recovery_point_timestamp_seconds 'The backup store alone has all writes from before this time.'
    value "$1"
    metric recovery_point_objective_seconds 'How old that time may be, by the settings of config.yaml.'
    value "$2"
}

upkeep() {
    # shellcheck disable=SC2046 # up to three numbers
    set -- $(recorded upkeep) '' '' ''
    metric upkeep_timestamp_seconds 'When inv upkeep last ended.'
    value "$1"
    metric upkeep_failed_jobs 'How many jobs of the last inv upkeep failed.'
    value "$2"
    metric upkeep_next_timestamp_seconds 'When the next inv upkeep must have ended, if it runs by itself.'
    value "$3"
}

state() {
    blocked=0 # as etcd.service decides
    [ ! -e /var/lib/etcd/restoring ] || blocked=1
    [ ! -e /etc/etcd/identity.json ] || [ -d "$member_wal" ] || blocked=1
    metric start_blocked 'Whether etcd must not start: its data is missing, or a restore was interrupted.'
    value $blocked
    if status=$(client --command-timeout=10s endpoint status --write-out=fields 2>/dev/null); then
        metric alarm 'Whether etcd has raised this alarm.'
        for alarm in NOSPACE CORRUPT; do
            case $status in *"alarm:$alarm"*) value 1 "alarm=\"$alarm\"" ;; *) value 0 "alarm=\"$alarm\"" ;; esac
        done
    fi
    metric written_timestamp_seconds 'When this file was written.'
    value "$now"
}

# Another name until it is complete.  It must not end in .prom, because node-exporter reads hidden files, too.
text=$(certificates && backups && recovery_point && upkeep && state) || give_up 'the metrics cannot be found out'
new=$ETCDOPS_TEXTFILES/.etcdops.new
trap 'rm -f -- "$new"' EXIT
printf '%s\n' "$text" >"$new" && chmod 0644 -- "$new" && mv -fT -- "$new" "$ETCDOPS_TEXTFILES/etcdops.prom" ||
    give_up "$ETCDOPS_TEXTFILES cannot be written"
