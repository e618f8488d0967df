# Stops etcd's unit although other units may start it again. Whenever a service with
# Wants= or Requires=etcd.service starts, systemd replaces a pending stop job for etcd
# with a start job. It needs member.sh and dependents.sh.
# shellcheck disable=SC2154 # common.sh and member.sh set them

# UNIT: prints the timers and self-restarting services that can start it while they run
possible_starters() {
    for client in $(unit_list "$1" WantedBy,RequiredBy,BoundBy,UpheldBy); do
        case $client in *.service) ;; *) continue ;; esac
        unit_list "$client" TriggeredBy
        [ "$(unit_property "$client" Restart)" = no ] || printf '%s\n' "$client"
    done 2>/dev/null | sort -u
}

is_active_or_queued() { # UNIT
    case $(unit_property "$1" ActiveState,Job) in activ* | *[1-9]*) return 0 ;; esac
    return 1
} 2>/dev/null

starters() { # UNIT: prints those that are running
    for starter in $(possible_starters "$1"); do
        ! is_active_or_queued "$starter" || printf '%s\n' "$starter"
    done
}

# The operator stops these to keep etcd stopped, and may forget them afterward.
report_starters() {
    for starter in $(possible_starters "$member_unit"); do
        if is_active_or_queued "$starter"; then
            report "starter$tab$starter" yes
        elif [ "$(dependent_state "$starter")" = stopped ]; then
            report "dependent$tab$starter" stopped-starter
        fi
    done
} 2>/dev/null

# UNIT SECONDS [OPTION of systemctl]: returns once it has no process, or gives up
stop_unit() {
    old_pid=$(unit_property "$1" MainPID)
    stop_status=0
    stop_error=$(timeout "$2" systemctl stop "$1" ${3:+"$3"} 2>&1) || stop_status=$?
    [ $stop_status != 124 ] || give_up 'etcd does not stop'
    [ $stop_status = 0 ] || wait_for_exit "$1" "$2"
    case $(unit_property "$1" MainPID) in '' | 0) return 0 ;; esac
    started_by=$(starters "$1" | tr '\n' ' ')
    give_up "${started_by:-another unit }started it again; stop that first"
}

# UNIT SECONDS: after a canceled stop job, waits until the old process has exited, and
# systemd has either started a new one or given up on that
wait_for_exit() {
    polls=0
    while [ $polls -lt $(($2 * 5)) ]; do
        # One query, because a second one could describe the next process.
        unit_state=$(systemctl show "$1" --property=MainPID,ActiveState,Job)$newline
        case $unit_state in
        *ActiveState=deactivating*) ;;
        *MainPID=0*) case $unit_state in *Job=[1-9]*) ;; *) return 0 ;; esac ;;
        *"MainPID=$old_pid$newline"*) # the job was still waiting for a dependent
            systemctl stop "$1" --no-block --job-mode=ignore-dependencies 2>/dev/null ||
                break
            ;;
        *) return 0 ;;
        esac
        sleep 0.2
        polls=$((polls + 1))
    done
    give_up "etcd does not stop: $stop_error"
}

# UNIT PATH: keeps another tool's unit from starting while the path exists. Our own unit
# has assertions for that.
hold_unit() {
    hold=/run/systemd/system/$1.d/zz-etcdops-hold.conf
    (
        umask 022
        mkdir -p -- "${hold%/*}"
        printf '[Unit]\nAssertPathExists=!%s\n' "$2" >"$hold"
    ) && systemctl daemon-reload
}

release_units() {
    set -- /run/systemd/system/*.d/zz-etcdops-hold.conf
    [ -e "$1" ] || return 0
    rm -f -- "$@"
    for hold; do rmdir -- "${hold%/*}" 2>/dev/null || :; done
    systemctl daemon-reload
}
