# Dependents are the units that systemd stops together with etcd, for example because
# they have Requires=etcd.service. It does not start them again; runs/dependents.py has
# the rule by which we do. Before each stop, they are also recorded here for a later
# run. Nothing here may fail the calling script. It needs member.sh.
# shellcheck disable=SC2154 # common.sh and member.sh set them

# The record has two kinds of lines:
#   UNIT ACTIVE_SINCE STOPPED_BY FILE_STATE   a unit that a "task" or "restore" stopped
#   etcd.service BOOT_ID [ACTION STARTED_AT]  our latest action on etcd
stopped_dependents=/var/lib/etcdops-dependents
dependent_properties=RequiredBy,RequisiteOf,BoundBy,ConsistsOf,PropagatesStopTo

# UNIT PROPERTIES: prints the items of list properties. systemctl quotes an item with a
# special character, such as "app@shop\\x2deu.service".
unit_list() { unit_property "$1" "$2" | sed 's/"//g; s/\\\\/\\/g'; }

# [PROPERTIES]: prints the dependents of the member's unit, and their own dependents.
dependents() (
    seen=" $member_unit " properties=${1:-$dependent_properties}
    set -- ${member_unit:+"$member_unit"}
    while [ $# != 0 ]; do
        for each in $(unit_list "$1" "$properties"); do
            case $seen in *" $each "*) continue ;; esac
            seen="$seen$each "
            set -- "$@" "$each"
            # Starting a target would also start units that were stopped on purpose.
            case $each in *.target) ;; *.*) printf '%s\n' "$each" ;; esac
        done
        properties=$dependent_properties
        shift
    done 2>/dev/null
)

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

# UNIT: whether it is a job that began after etcd became ready, and has succeeded
has_finished() {
    [ "$(member_property ActiveState)" = active ] || return 1
    case $(systemctl show --property=ActiveState,Job,ExecMainCode -- "$1") in
    *Job=[1-9]* | *ExecMainCode=[23]*) return 1 ;; # queued, or ended by a signal
    *ActiveState=inactive*) ;;
    *) return 1 ;;
    esac
    began=$(unit_property "$1" InactiveExitTimestampMonotonic)
    if [ "$began" = 0 ]; then # systemd has unloaded it; the ID means "unit started"
        began=$(timeout 5 journalctl --boot --lines=1 --output=export "UNIT=$1" \
            MESSAGE_ID=39f53479d3a045ac8e11786248231fbf |
            sed -n 's/^__MONOTONIC_TIMESTAMP=//p')
    fi
    [ "${began:-0}" -gt "$(member_property ActiveEnterTimestampMonotonic)" ]
}

# UNIT: whether it failed before etcd became ready. Unless it has After=, a restart of
# etcd restarts it while etcd is still down.
failed_without_etcd() {
    case $(systemctl show --property=ActiveState,ExecMainStatus -- "$1") in
    *ExecMainStatus=143*) return 1 ;; # how some programs exit when they are stopped
    *ActiveState=failed*) ;;
    *) return 1 ;;
    esac
    [ "$(member_property ActiveState)" = active ] || return 0
    [ "$(unit_property "$1" InactiveEnterTimestampMonotonic)" -le \
        "$(member_property ActiveEnterTimestampMonotonic)" ]
}

# The record ends when the host boots, or when anyone else starts etcd.
record_applies() {
    [ -e "$stopped_dependents" ] || return 1
    # shellcheck disable=SC2046 # the fields of one line
    set -- $(grep '^etcd\.service ' "$stopped_dependents" | tail -n 1)
    if [ $# = 0 ]; then # 0.5.0 did not record its actions
        ! member_runs
        return
    fi
    [ "$2" = "$(cat /proc/sys/kernel/random/boot_id)" ] || return 1
    [ $# = 4 ] || return 0 # our action has not finished
    case $(member_property InactiveExitTimestampMonotonic) in
    0 | "$4") ;; # 0 if systemd has unloaded the unit
    *) [ "$3" != stop ] && [ "$(member_property NRestarts)" != 0 ] ;; # a retry of ours
    esac
}

# ACTION: records that we have stopped or started etcd, or with '', that we are about to
record_action() {
    [ -e "$stopped_dependents" ] || return 0
    # A start that still waits for another unit has no time yet, so it stays unfinished.
    case $1:$(member_property ActiveState,Job) in
    stop:* | :*) ;;
    *:inactive*[1-9]* | *:failed*[1-9]*) return 0 ;;
    esac
    set -- ${1:+"$1" "$(member_property InactiveExitTimestampMonotonic)"}
    echo etcd.service "$(cat /proc/sys/kernel/random/boot_id)" "$@" \
        >>"$stopped_dependents" || :
} 2>/dev/null

forget_dependents() {
    [ -e "$stopped_dependents" ] || return 0
    { rm -f -- "$stopped_dependents" && to_disk /var/lib; } || :
}

# Keeps the record valid through a start by etcdops.
keep_dependents() {
    record_applies 2>/dev/null || forget_dependents
    record_action ''
}

# STOPPED_BY [PROPERTIES]: records the running dependents before a stop
remember_dependents() {
    record_applies 2>/dev/null || forget_dependents
    for dependent in $(dependents "${2:-}"); do
        [ "$(dependent_state "$dependent")" = running ] || continue
        since=$(unit_property "$dependent" ActiveEnterTimestampMonotonic)
        printf '%s %s %s %s\n' "$dependent" "$since" "$1" \
            "$(unit_property "$dependent" UnitFileState)" >>"$stopped_dependents"
    done 2>/dev/null || :
    record_action ''
}

# UNIT: waits for a start that systemd has queued. Otherwise, a rolling restart could
# take a slow application down on all hosts at once.
wait_for_job() {
    deadline=$(($(date +%s) + 30))
    while [ "$(date +%s)" -lt $deadline ]; do
        case $(unit_property "$1" Job) in [1-9]*) sleep 0.2 ;; *) break ;; esac
    done
}

# STOPPED_BY, or "any": prints the recorded units that have not been disabled or deleted
# since, each with the time at which it had become active
recorded_dependents() {
    while read -r dependent since stopped_by file_state; do
        [ "$dependent" != etcd.service ] || continue
        case $1 in any | "$stopped_by") ;; *) continue ;; esac
        case $file_state:$(unit_property "$dependent" UnitFileState) in
        enabled:disabled | *:masked* | ?*:) continue ;;
        esac
        printf '%s %s\n' "$dependent" "$since"
    done <"$stopped_dependents"
} 2>/dev/null

# STOPPED_BY, or "any": prints the recorded units that may be started. The operator may
# have stopped one that has run since.
waiting_dependents() {
    record_applies || return 0
    recorded_dependents "$1" | while read -r dependent since; do
        case $(unit_property "$dependent" ActiveEnterTimestampMonotonic) in
        0 | "$since") ;;
        *) failed_without_etcd "$dependent" || continue ;;
        esac
        printf '%s\n' "$dependent"
    done
} 2>/dev/null

# STOPPED_BY UNIT ...: starts the recorded units and these, and ends the record
start_dependents() {
    [ "$(member_property ActiveState)" = active ] || return 0
    for marker in /var/lib/etcd/restore-*/swapping; do
        # Until a restore is sealed, its data may not be verified.
        [ ! -e "$marker" ] || [ -e "${marker%/*}/sealed" ] || return 0
    done
    report ready yes
    recorded=$(waiting_dependents "$1")
    shift
    units=$(printf '%s\n' "$recorded" "$@" | sort -u)
    set --
    # Starting an active unit would start its dependencies, such as a timer's job.
    for dependent in $units; do
        if [ "$(dependent_state "$dependent")" = running ]; then
            wait_for_job "$dependent" &
        elif ! has_finished "$dependent"; then
            # It may have reached its start limit while etcd was down. A transient unit
            # would be deleted, though.
            [ -e "/run/systemd/transient/$dependent" ] ||
                systemctl reset-failed -- "$dependent"
            set -- "$@" "$dependent"
        fi
    done
    # One command each, or a missing unit would cancel the others. The jobs continue
    # after the timeout.
    for dependent; do
        (
            timeout 30 systemctl start -- "$dependent" >/dev/null
            case $? in 0 | 124) report "started$tab$dependent" yes ;; esac
        ) &
    done
    wait
    forget_dependents
} 2>/dev/null

report_dependents() { # UNIT ...: these, in addition to the current dependents
    for dependent in "$@" $(dependents); do
        report "dependent$tab$dependent" "$(dependent_state "$dependent")"
    done
    recorded_dependents any | report_unless_running recorded
    waiting_dependents any | report_unless_running waiting
} 2>/dev/null

report_unless_running() { # STATE: for the unit in each line of the input
    while read -r dependent _; do
        [ "$(dependent_state "$dependent")" = running ] ||
            report "dependent$tab$dependent" "$1"
    done
}

# UNIT ...: like report_dependents, but silent if etcd is not expected to run
check_dependents() {
    member_runs || grep -q '^etcd\.service .* restart ' "$stopped_dependents" ||
        return 0
    report_dependents "$@"
    for dependent in "$@" $(dependents); do
        ! has_finished "$dependent" || report "dependent$tab$dependent" finished
    done
} 2>/dev/null

report_running_dependents() {
    for dependent in $(dependents); do
        [ "$(dependent_state "$dependent")" != running ] ||
            report "running$tab$dependent" "$(unit_property "$dependent" UnitFileState)"
    done
} 2>/dev/null
