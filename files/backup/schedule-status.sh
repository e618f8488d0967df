# The scheduled backups of this host. If none are installed it reports nothing, and starts no process.
unit=/etc/systemd/system/etcdops-backup
if [ -e $unit.timer ] && [ -e $unit.service ]; then
    every='' dir='' cluster='' newest='' future='' now=$(date +%s)
    today=$(date -u -d "@$now" +%Y%m%d%H%M%S)
    while IFS= read -r line; do
        case $line in
        Environment=ETCDOPS_EVERY=*) every=${line##*=} ;;
        Environment=ETCDOPS_DIR=*) dir=${line##*=} ;;
        Environment=ETCDOPS_CLUSTER=*) cluster=${line##*=} ;;
        esac
    done <$unit.service
    all=''
    day='[0-9][0-9][0-9][0-9][0-9][0-9][0-9][0-9]'
    # shellcheck disable=SC2231 # the names sort by time
    for path in "$dir/$cluster"-${day}T[0-9][0-9][0-9][0-9][0-9][0-9]Z-r*.json; do
        [ -f "${path%.json}.db" ] || continue
        taken=${path%Z-r*}
        taken=${taken##*-}
        taken=${taken%T*}${taken#*T}
        if [ "$taken" -gt "$today" ]; then future=${path##*/} && continue; fi
        newest=$path
        all="$all $taken"
    done
    # shellcheck disable=SC2154 # common.sh
    report "answer${tab}schedule" "$({
        echo "now=$now"
        stat -c since=%Y $unit.timer $unit.service | sort | tail -n 1
        echo "every=$every"
        echo "future=${future%.json}"
        echo "taken=$all"
        # shellcheck disable=SC2046 # two words
        printf 'timer=%s\nservice=%s\n' \
            $(systemctl show --property=ActiveState --value etcdops-backup.timer etcdops-backup.service)
    } | base64 -w0)"
    [ -z "$newest" ] || report "answer${tab}backup" "$(base64 -w0 <"$newest")"
fi
