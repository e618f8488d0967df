# More about an etcd that somebody else has set up: its files, where its data is, and (etcd-status.sh, which follows)
# what it says about itself and its cluster.
#   CLIENT  the etcdctl command for it; $@: data directories, then --, then files
#   PROCESS its process ID
#   ROOT    the folder that it sees as /, if it runs in a container
#   standard input: an etcd user and its password, a line each; both are empty if the certificate names the user
set -u
IFS= read -r ETCDCTL_USER || :
IFS= read -r ETCDCTL_PASSWORD || :
[ -z "$ETCDCTL_USER" ] || export ETCDCTL_USER ETCDCTL_PASSWORD
# shellcheck disable=SC2034 # etcd-status.sh only has to know that it runs
pid=1
ROOT=${ROOT:-}
while [ "$1" != -- ]; do
    place=$1
    shift
    existing "$ROOT$place"
    report data "$place$tab$([ -d "$ROOT$place/member" ] && echo member)$tab$(stat -c %d:%i -- "$dir")"
    [ ! -d "$ROOT$place/member" ] || report member "$place$tab$(stat -c %d -- "$ROOT$place/member")"
    for link in "$place" "$place/member" "$place/member/wal" "$place/member/snap"; do
        [ ! -L "$link" ] || report link "$link$tab$(readlink -f -- "$link")"
    done
done
shift
for path; do
    file=$ROOT$path
    [ "$path" != "$member_record" ] || file=$path # ours
    [ ! -f "$file" ] || report "file$tab$path" "$(base64 -w0 <"$file")"
done
report mismatches "$(journalctl --quiet --output=cat --since=-10s "_PID=$PROCESS" 2>/dev/null | grep -c 'cluster ID mismatch')"
