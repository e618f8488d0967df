# Locks this host for a changing run, as long as the controller sends signs of life. The lock is an open file of this
# process. So it is released when the process ends, for whatever reason, and by a reboot.
#   $1 the run  $2 seconds without a sign of life after which the controller is gone
#   $3 seconds to wait for a command of an earlier run that still runs here
#   $4 first | again (this run had the lock before) | break (take it from the run that has it)
# Standard input: a line about the run, then one byte for each sign of life: a comma while the run is still trying to
# lock all its hosts, a dot once it has them (the file `beat` names the last run that sent one); at last e, and the
# result. Prints, separated by tabs: held RUN CONFIRMED AGE SILENCE ABOUT..., lost RUN ABOUT..., or taken [RECEIVED],
# and then an empty line for each sign of life. `busy` comes first if it has to wait for an earlier command.
set -u
umask 077
run=$1 silence=$2 wait=$3 how=$4
IFS= read -r about || exit 0
command -v flock >/dev/null || give_up 'the program flock is missing, so this host cannot be locked: install util-linux'
{ [ -d /run/etcdops ] || mkdir -p /run/etcdops; } && cd /run/etcdops && exec 7>>lock 8>>work || exit 1

owner() { # reads who has the lock, or had it last; fails if that process has ended
    holder= pid= since= rest=
    [ ! -e owner ] || IFS=$tab read -r holder pid since rest <owner
    [ -n "$pid" ] && grep -qsaF -- "$holder" "/proc/$pid/cmdline"
}
confirmed() { read -r beat 2>/dev/null <beat || beat= && [ "$beat" = "$1" ]; }
yields() { # whether the lock will soon be free, because it belongs to an old connection of this run
    [ "$holder" != "$run" ] || return 0
    [ "$how" = again ] && ! confirmed "$holder" # or to a run that is still trying, and will be refused here
}
if ! flock -n 7; then
    known= patience=5
    ! owner || known=yes
    [ "$how" != again ] || patience=$silence
    if [ "$known" ] && [ "$how" = break ]; then
        kill "$pid" && flock -w 5 7 || give_up "the lock of $holder (process $pid) cannot be broken"
        timeout 2 logger -t etcdops -- "${rest##*"$tab"}: its lock was broken by ${about##*"$tab"}" 7>&- || :
    elif ! yields || ! flock -w "$patience" 7; then
        known=
        ! owner || known=yes
        if [ "$known" ]; then
            now=$(date +%s) last=$(stat -c %Y beat 2>/dev/null) || last=$since
            confirmed "$holder" && sure=yes || sure=no last=$since
            printf 'held\t%s\t%s\t%s\t%s\t%s\n' "$holder" "$sure" "$((now - since))" "$((now - last))" "$rest"
        else
            printf 'held\t?\tno\t0\t0\t?\n' # it was locked a moment ago, and the owner is not written yet
        fi
        exit 0
    fi
fi
since=$(date +%s)
if [ "$how" = again ]; then
    was=$since
    owner || :
    if [ "$holder" != "$run" ]; then # the host was rebooted, or another run has had the lock or tried to
        since=$was
        confirmed "$run" || [ -z "$beat" ] || {
            [ "$beat" = "$holder" ] || rest=
            printf 'lost\t%s\t%s\n' "$beat" "$rest" && exit 0
        }
    fi
fi
flock -n 8 || { echo busy && flock -w "$wait" 8; } || {
    exec 8>&-
    pids=
    for file in /proc/[0-9]*/fd/8; do # check-lock.sh opens it as 8, and all that the command has started inherits it
        [ "$(readlink "$file")" != "$PWD/work" ] || pids="$pids $(echo "$file" | cut -d / -f 3)"
    done
    give_up "a command of an earlier run still runs on this host: wait until it ends${pids:+, or end it there: kill$pids}"
}
printf '%s\t%s\t%s\t%s\n' "$run" "$$" "$since" "$about" >owner.new && mv -f owner.new owner || exit 1
exec 8>&-
received=
[ ! -f /etc/etcd/received.json ] || received=$tab$(tr -d '\t\n' </etc/etcd/received.json 7>&-)
printf 'taken%s\n' "$received"
has_host=
while sign=$(timeout "$silence" head -c 1 7>&-); do
    case $sign in
    .) has_host=yes && echo "$run" >beat ;;
    ,) ;;
    *) break ;;
    esac
    echo
done
exec 7>&- # release the lock before the journal is written, which may take time
end='the machine that ran it no longer answers'
[ "$sign" != e ] || end=$(head -c 400 | tr -cd '[:print:]')
[ -z "$has_host" ] || logger -t etcdops -- "${about##*"$tab"}: $end" || :
