# Defines start_temporary_etcd(), which starts a temporary etcd of one member on 127.0.0.1, for a replay (also that of a test restore), or to
# save a stopped member.
#   $programs  folder of etcd's binaries   $work  a private folder   $seconds  that etcd may take to start
# Standard input begins with its certificates (etcdops/recovery/snapshots/temporary_certificates.py). They name root, so that it does not matter
# which users the data holds. When the script ends, this etcd is killed and $work deleted.
set -u
umask 077
export ETCD_UNSUPPORTED_ARCH=arm64 # etcd 3.4 runs on aarch64 only with this; other releases do not read it
work=
etcd=
end() {
    if [ -n "$etcd" ]; then kill -9 "$etcd" && wait "$etcd"; fi 2>/dev/null
    [ -z "$work" ] || rm -rf -- "$work"
}
trap end EXIT
trap 'exit 129' HUP INT TERM PIPE
ends_with_us='setpriv --pdeathsig KILL' # no trap sees a SIGKILL
$ends_with_us true 2>/dev/null || ends_with_us=
IFS= read -r ca || give_up 'no certificates came for the temporary etcd'
IFS= read -r pair || give_up 'no certificates came for the temporary etcd'

# What etcd logs if the database has entries that the WAL lacks: up to 3.5.35, 3.6.16 and 3.7.3, and in newer releases.
log_is_short='state\.commit [0-9]+ is out of range|exceeds the last WAL entry index'

restore_snapshot() { # FILE FLAG ...
    tool=$programs/etcdutl
    # some images have none, and then the host needs one
    case $programs in /proc/*) [ -x "$tool" ] || tool=$(command -v etcdutl) ;; esac
    [ -x "$tool" ] || tool=$programs/etcdctl # etcd 3.4
    nice "$tool" snapshot restore "$@"
}

# Starts it with the data in $work/data and further flags; sets $url. Returns 1 if the database has entries that the WAL
# lacks, with which --force-new-cluster fails in every release.
start_temporary_etcd() {
    echo "$ca" | base64 -d >"$work/ca.pem" && echo "$pair" | base64 -d >"$work/pair.pem" || exit 1
    tries=0
    while :; do # a port may be in use, and cannot be reserved: then try three others
        port=$((20000 + ($(od -An -N2 -tu2 /dev/urandom)) % 4000 * 3))
        url=https://127.0.0.1:$port
        nice $ends_with_us "$programs/etcd" --data-dir "$work/data" --listen-client-urls "$url" --advertise-client-urls "$url" \
            --listen-peer-urls "https://127.0.0.1:$((port + 1))" --initial-advertise-peer-urls https://127.0.0.1:1 \
            --cert-file "$work/pair.pem" --key-file "$work/pair.pem" --trusted-ca-file "$work/ca.pem" --client-cert-auth \
            --peer-cert-file "$work/pair.pem" --peer-key-file "$work/pair.pem" --peer-trusted-ca-file "$work/ca.pem" \
            --peer-client-cert-auth --listen-metrics-urls "https://127.0.0.1:$((port + 2))" \
            --quota-backend-bytes 107374182400 --log-outputs stderr --logger zap "$@" >"$work/said" 2>&1 &
        etcd=$!
        began=$(date +%s)
        until has_started >"$work/status" 2>/dev/null; do
            kill -0 "$etcd" 2>/dev/null || {
                : >"$work/status" # etcdctl writes "null" when nobody answers
                break
            }
            [ $(($(date +%s) - began)) -lt "$seconds" ] || give_up "the temporary etcd is not ready after $seconds s"
            sleep 0.1
        done
        [ ! -s "$work/status" ] || return 0
        wait "$etcd"
        etcd=
        tries=$((tries + 1))
        ! grep -qE "$log_is_short" "$work/said" || return 1
        if ! grep -q 'address already in use' "$work/said" || [ $tries = 5 ]; then
            error='"level":"\(fatal\|panic\|error\)".*"msg":"\([^"]*\)"'
            why=$(sed -n -e "s/\\\\\"/'/g" -e 't quoted' -e :quoted \
                -e "s/.*$error,\"error\":\"\([^\"]*\)\".*/\2: \3/p" -e t \
                -e "s/.*$error.*/\2/p" "$work/said" | tail -n 1)
            panic=$(grep -E -m 1 '^(panic|fatal error): ' "$work/said")
            give_up "the temporary etcd does not start: $why${why:+${panic:+; }}$panic"
        fi
    done
}
has_started() { client --command-timeout=2s endpoint status --write-out=json; }
client() { "$programs/etcdctl" --endpoints "$url" --cacert "$work/ca.pem" --cert "$work/pair.pem" --key "$work/pair.pem" "$@"; }
ask() { client --command-timeout="${seconds}s" "$@" 2>/dev/null; }
