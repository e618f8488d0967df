# Dependents are the units that systemd stops together with etcd, for example because
# they have Requires=etcd.service. It does not start them again, so we record them
# before each stop. Nothing here may fail the calling script. It needs member.sh.
# shellcheck disable=SC2154 # common.sh and member.sh set them

# Each line has a unit, and the time at which it had become active.
stopped_dependents=/var/lib/etcdops-dependents
dependent_properties=RequiredBy,RequisiteOf,BoundBy,ConsistsOf,PropagatesStopTo

# Prints the direct and indirect dependents of the member's unit.
dependents() (
    seen=" $member_unit "
    [ -z "$member_unit" ] || set -- "$member_unit"
    while [ $# != 0 ]; do
        for each in $(unit_property "$1" $dependent_properties); do
            case $seen in *" $each "*) continue ;; esac
            seen="$seen$each "
            set -- "$@" "$each"
            # Starting a target would also start units that were stopped on purpose.
            case $each in *.target) ;; *.*) printf '%s\n' "$each" ;; esac
        done
        shift
    done 2>/dev/null
)

unit_property() { systemctl show --property="$2" --value -- "$1"; } # UNIT NAME

# UNIT: prints "running", "stopped", or "idle" if it is not expected to run
dependent_state() {
    case $(systemctl show --property=ActiveState,Job,Type,UnitFileState -- "$1") in
    *ActiveState=active* | *ActiveState=reloading*) echo running ;;
    *Type=oneshot*) echo idle ;;
    *ActiveState=deactivating*) echo stopped ;;
    *ActiveState=activating* | *Job=[1-9]*) echo running ;;
    *UnitFileState=enabled*) echo stopped ;;
    *) echo idle ;;
    esac
}

# UNIT: whether it stopped within 10 s of etcd's crash, when systemd tried a restart
followed_crash() {
    [ "$(member_property Result)" != success ] || return 1
    crashed=$(member_property ActiveExitTimestampMonotonic)
    delay=$(($(unit_property "$1" ActiveExitTimestampMonotonic) - ${crashed:-0}))
    [ $delay -gt 0 ] && [ $delay -lt 10000000 ]
}

remember_dependents() {
    for dependent in $(dependents); do
        case $(dependent_state "$dependent") in
        idle) continue ;;
        stopped) followed_crash "$dependent" || continue ;;
        esac
        since=$(unit_property "$dependent" ActiveEnterTimestampMonotonic)
        printf '%s %s\n' "$dependent" "$since" >>"$stopped_dependents"
        to_disk "$stopped_dependents" /var/lib
    done 2>/dev/null || :
}

forget_dependents() { rm -f -- "$stopped_dependents" && to_disk /var/lib; }

# Prints the recorded units. One that has run since then is the operator's again.
waiting_dependents() {
    [ ! -e "$stopped_dependents" ] || while read -r dependent since; do
        case $(unit_property "$dependent" ActiveEnterTimestampMonotonic) in
        0 | "$since") printf '%s\n' "$dependent" ;;
        esac
    done <"$stopped_dependents"
}

# UNIT ...: starts these and the recorded units. etcd must run, or they would start it.
start_dependents() {
    # shellcheck disable=SC2046 # unit names have no spaces
    set -- "$@" $(waiting_dependents)
    # The jobs continue after the timeout.
    [ $# = 0 ] || timeout 30 systemctl start -- "$@" || :
    [ ! -e "$stopped_dependents" ] || [ "$(member_property ActiveState)" != active ] ||
        forget_dependents || :
} >/dev/null 2>&1

report_dependents() { # UNIT ...: these, in addition to the current dependents
    for dependent in "$@" $(dependents); do
        report "dependent$tab$dependent" "$(dependent_state "$dependent")"
    done
    for dependent in $(waiting_dependents); do
        report "dependent$tab$dependent" waiting
    done
} 2>/dev/null
