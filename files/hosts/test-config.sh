# Tests an etcd.conf with the etcd that will run with it, without starting a member: etcd gets a peer address that no
# host has. It reads all its settings, then fails to listen there, before it touches any data.
#   $1 the program etcd; the rest: files that its settings name; standard input is the etcd.conf
# Prints nothing if etcd accepts it, else etcd's error. An unknown name is only a warning to etcd, and is printed, too.
set -u
umask 077
work=$(mktemp -d /run/etcdops.XXXXXXXX) || exit 1
trap 'rm -rf -- "$work"' EXIT
trap 'exit 129' HUP INT TERM PIPE
cat >"$work/etcd.conf"
(
    set -a
    # shellcheck source=/dev/null # a shell reads it as systemd does
    . "$work/etcd.conf"
    case ${ETCD_LOG_OUTPUTS:-stderr} in # its error must come here, and root must not make its log file
    default | stderr | stdout) ;;
    *systemd/journal*) ETCD_LOG_OUTPUTS=stderr ;;
    *) ETCD_LOG_OUTPUTS=stderr,$work/etcd.log ;;
    esac
    set +a
    exec env ETCD_DATA_DIR="$work/data" ETCD_LISTEN_PEER_URLS=http://192.0.2.1:2380 timeout -k 1 20 "$1" # RFC 5737
) >"$work/said" 2>&1
grep -q 'cannot assign requested address\|address already in use' "$work/said" || { tail -n 20 "$work/said" && exit; }
sed -n 's/.*\(unrecognized environment variable\)\(","environment-variable":"\| \)\([A-Z0-9_]*\).*/\1 \3/p' "$work/said"
# etcd has run as root. Until a deploy makes its account, it may read what everybody may.
shift
user=$(id -u etcd 2>/dev/null) group=$(id -g etcd 2>/dev/null)
for file; do
    [ -e "$file" ] || { echo "$file does not exist" && continue; }
    # shellcheck disable=SC2016 # the inner shell expands it
    setpriv --reuid="${user:-65534}" --regid="${group:-65534}" "--$([ -n "$user" ] && echo init || echo clear)-groups" \
        sh -c '[ -r "$1" ] || echo "the account etcd may not read $1"' sh "$file" 2>/dev/null || :
done
