# Writes to the cluster as a client does, one write after the other, until standard input ends.
#   $1 the endpoints of all members  $2 the key to write  $3 seconds between two writes
#   $4 the endpoints to change to when a line comes on standard input, as clients do when the TLS mode changes
#   the rest: keys that were left by lost hosts; they are deleted at the end, too
# Prints a line for each write; times are in hundredths of a second:
#   ok | failed <tab> end, since boot <tab> duration <tab> number of tries <tab> the last error
# The key has a lease as the lock of Patroni has: 30 s, and renewed all the time. Prints a line when that fails:
#   lock <tab> time since the last renewal, or 3000 if the lease is gone <tab> the error
# If the lease is gone, so is the key, and its version begins at 1 again. Then a further line says: expired
# At the end it deletes the key, and prints how often that was written: version <tab> N.
exec 8<&- # releases the lock file of check-lock.sh: this runs for long, and only writes its own key
export GOGC=off GOMAXPROCS=1 # as in etcd-status.sh
client() { $CLIENT --command-timeout=2s --dial-timeout=2s "$@"; }
endpoints=$1
case ",$1," in
*",$ENDPOINT,"*) ;;
*) # the members get new URLs one by one in this run, and each serves at its old one until then
    endpoints=$endpoints$(client member list 2>/dev/null | sed -n 's/^[^,]*, started, [^,]*, [^ ]*, \([^ ]*\), .*/\1/p' | tr , '\n' |
        sed -n "/^${1%%:*}:/s/^/,/p" | tr -d '\n') ;;
esac
CLIENT=$(printf %s "$CLIENT" | sed "s|--endpoints=[^ ]*|--endpoints=$endpoints|")
key=$2 pause=$3 next=$4 lease='' renewed=0 number=0 over=''
shift 4
limit=1000 # hundredths of a second without an acknowledgement after which a write has failed

up() { read -r now _ </proc/uptime && now=${now%.*}${now#*.}; }
words() { printf %s "$said" | last_words | sed 's/^Error: //' | tr '\t' ' '; }
# If this host dies, the key is deleted when its lease expires.
grant() {
    said=$(client lease grant 30 2>&1) || return 1
    lease=${said#*lease } lease=${lease%% *} renewed=$now
}
renew() {
    [ -n "$lease" ] && [ $((now - renewed)) -ge 100 ] || return 0
    said=$(timeout 2 $CLIENT lease keep-alive --once "$lease" 2>&1) && up && renewed=$now && return 0
    up
    [ -n "$said" ] || said='no answer'
    is_gone || printf 'lock\t%s\t%s\n' $((now - renewed)) "$(words)"
}
is_gone() {
    case $said in *'lease not found'*) ;; *) return 1 ;; esac
    lease=''
    printf 'lock\t3000\t%s\nexpired\n' "$(words)"
}
write() {
    up
    [ -n "$lease" ] || grant || return 1
    said=$(client put --lease="$lease" "$key" "$number" 2>&1) && return 0
    is_gone
    return 1
}
report_version() {
    said=$(client get "$key" --write-out=json 2>/dev/null) || return 1
    version=$(printf %s "$said" | number version)
    up
    # The lease may have run out since the last write. Its 30 s begin a little before we hear of a renewal.
    [ -n "$version" ] || [ $((now - renewed)) -lt 2500 ] || echo expired
    printf 'version\t%s\n' "$version"
}
end() {
    trap '' HUP INT TERM PIPE USR1
    for each; do client del "$each" >/dev/null 2>&1; done
    for _ in 1 2 3; do
        report_version && break
    done
    for _ in 1 2 3; do
        client del "$key" >/dev/null 2>&1 && client lease revoke "${lease:-0}" >/dev/null 2>&1 && break
    done
}
trap 'end "$@"' EXIT
trap 'exit 129' HUP INT TERM PIPE
trap 'over=1' USR1
trap 'CLIENT=$(printf %s "$CLIENT" | sed "s|--endpoints=[^ ]*|--endpoints=$next|")' USR2
exec 3<&0 </dev/null
{
    ! read -r _ <&3 || { kill -USR2 $$ && cat <&3 >/dev/null; }
    kill -USR1 $$
} & # standard input also ends when the connection breaks

while [ -z "$over" ]; do
    number=$((number + 1)) tries=0 outcome='' why=''
    up
    began=$now
    until [ -n "$outcome" ]; do
        tries=$((tries + 1))
        if write; then outcome=ok; else why=$(words); fi
        up
        [ -z "$outcome" ] || break
        [ $((now - began)) -lt $limit ] || outcome=failed
        [ -z "$over" ] || break
        sleep 0.02
    done
    [ -z "$outcome" ] || printf '%s\t%s\t%s\t%s\t%s\n' "$outcome" "$now" $((now - began)) "$tries" "$why"
    [ -n "$over" ] || { renew; sleep "$pause"; }
done
