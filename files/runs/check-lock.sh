# Comes before every script of a changing run: if this host is locked, it must be locked by this run ($LOCK). The
# shared lock on `work` lasts as long as the script, so that no other run can take over the host while it still runs.
# If another run has the host, prints on standard error, separated by tabs: lock RUN ABOUT...
if [ -e /run/etcdops/owner ]; then
    exec 8</run/etcdops/work && flock -s -w 10 8 || { printf 'lock\t?' >&2 && exit 75; }
    IFS=$tab read -r LOCK_RUN LOCK_PID LOCK_SINCE LOCK_ABOUT </run/etcdops/owner
    [ "$LOCK_RUN" = "$LOCK" ] || { printf 'lock\t%s\t%s' "$LOCK_RUN" "$LOCK_ABOUT" >&2 && exit 75; }
fi
unset LOCK LOCK_RUN LOCK_PID LOCK_SINCE LOCK_ABOUT
