# Everything about a host that a decision needs. It only reads, and starts few processes, because a deploy that has
# nothing to do takes little more time than this. data-folder.sh and reach.sh come before it.
#   LISTEN  the addresses and ports at which etcd should listen      NAMES  the DNS names of members
#   FOLDER, LOG  where its data and its write-ahead log should be; LOG is empty if that is beside the data
#   $1 the data directory; the rest: the paths that this project manages
set -u
data=$1 data_directory=$1
shift

report time "$(date +%s.%N)"
report machine "$(uname -m)"
read -r boot_id </proc/sys/kernel/random/boot_id # shows whether two names mean the same host
report boot_id "$boot_id"
version=$(systemctl --version 2>/dev/null) # systemd 252 (252.39-1~deb12u1) ...
version=${version#systemd }
report systemd "${version%%[!0-9]*}"
home=~etcd # it stays as it is if there is no such user
case $home in "~"*) report user '' ;; *) report user etcd ;; esac

# Programs that the scripts of this folder call, and that are not here.
for each in base64 cat chmod chown cp cut date dd du find flock getent grep gzip head id install ln ls mkdir mkfifo mktemp mv od \
    readlink rm rmdir sed sha256sum sleep sort stat sync tail tar timeout touch tr truncate uname useradd wc; do
    command -v "$each" >/dev/null || report "missing$tab$each" program
done
for each in dnf yum zypper apt-get pacman; do
    command -v "$each" >/dev/null && report package_manager "$each" && break
done

find_member
look_at_data_folder # sets disk, and perhaps data

# Where not even root can write: the file system is read-only, or the folder immutable.
for path in "$data" /opt /etc/passwd "$@"; do
    existing "$path"
    [ "$path" != "$data" ] || path=$data_directory
    [ -w "$dir" ] || report "read_only$tab$path" "$dir"
done

# Managed paths: type, mode, owner and the target of a link; then the digests. A path that does not exist has no line.
stat -c "stat$tab%N$tab%F$tab%a$tab%U:%G" -- "$@" 2>/dev/null
for path in /etc/etcd /etc/etcd/ssl /opt/etcd; do # a link to a directory counts as that directory
    [ ! -L $path ] || stat -L -c "stat$tab%n$tab%F$tab%a$tab%U:%G" $path 2>/dev/null
done
LC_ALL=C ls -dnL /etc/etcd /etc/etcd/ssl /opt/etcd 2>/dev/null | while read -r bits rest; do
    case $bits in *+) report acl "${rest##* }" ;; esac
done
files=
for path; do
    [ -L "$path" ] || [ ! -f "$path" ] || files="$files $path"
done
# shellcheck disable=SC2086 # managed paths have no spaces
[ -z "$files" ] || sha256sum -- $files | while read -r digest path; do report sha256 "$digest$tab$path"; done
[ ! -s /etc/etcd/ssl/revoked.crl ] || report revoked "$(base64 -w0 /etc/etcd/ssl/revoked.crl)"
# An etcd that `inv adopt` found, and `inv deploy` has not taken over yet, has its unit, data and CAs in other places.
log=$data/member/wal ca=/etc/etcd/ssl/ca.pem peer_ca=/etc/etcd/ssl/peer-ca.pem
is_adopted || [ ! -e "/etc/etcd/adopted$ca" ] || [ -e "$peer_ca" ] || [ -e /etc/etcd/identity.json ] || ca= # see clean-host.sh
if is_adopted; then
    held=$member_data
    [ -d "$held/member" ] || held=$data
    log=$held/member/wal
    if [ -n "$member_wal_dir" ]; then
        log=$member_wal
        [ "$(stat -c %d -- "$log")" = "$(stat -c %d -- "$held")" ] || report log_folder "$log"
    fi
    file=$(member_file TRUSTED_CA)
    [ ! -f "$file" ] || ca=$file
    file=$(member_file PEER_TRUSTED_CA)
    [ ! -f "$file" ] || peer_ca=$file
fi
# Configuration files, and the kernel's lists of local addresses: a host may have no `ip`.
set --
for path in /proc/net/fib_trie /proc/net/if_inet6 /etc/etcd/etcd.conf /etc/etcd/identity.json "$member_record" \
    /etc/systemd/system/etcd.service /etc/systemd/system/etcd.service.d/zz-etcdops.conf /etc/etcd/written.sha256; do
    [ ! -f "$path" ] || set -- "$@" "key=text$tab$path" "$path"
done
[ ! -f "$ca" ] || set -- "$@" "key=text$tab/etc/etcd/ssl/ca.pem" "$ca"
[ ! -f "$peer_ca" ] || set -- "$@" "key=text$tab/etc/etcd/ssl/peer-ca.pem" "$peer_ca"
# Files of CAs that were replaced while this etcd ran: it still trusts them. systemd makes that link at each start.
for path in /etc/etcd/ssl/ca.pem.before-*Z /etc/etcd/ssl/peer-ca.pem.before-*Z; do
    [ -f "$path" ] || continue
    [ -z "$(find "$path" -cnewer "/run/systemd/units/invocation:$member_unit" 2>/dev/null)" ] ||
        set -- "$@" "key=replaced$tab${path%.before-*}" "$path"
done
report_files "$@" || exit # incomplete facts would lead to wrong decisions
path=/etc/etcd/previous-settings.json # the unit deletes it when etcd becomes ready, which may be right now
[ ! -f "$path" ] || report_files "key=text$tab$path" "$path" || [ ! -e "$path" ] || exit
for path in /etc/etcd/ssl/server.pem /etc/etcd/ssl/peer.pem /etc/etcd/ssl/client.pem; do
    file=$path
    case $member_root:$path in
    /*/server.pem) file=$(member_file CERTIFICATE) ;;
    /*/peer.pem) file=$(member_file PEER_CERTIFICATE) ;;
    esac
    # They also hold the keys, which must not leave the host.
    [ ! -f "$file" ] || sed -n "/BEGIN CERT/,/END CERT/s|^|line${tab}certificate$tab$path$tab|p" "$file"
done
for path in /opt/etcd/*/archive.sha256; do
    release=${path%/*}
    [ ! -L "$release" ] && [ -f "$path" ] && read -r digest <"$path" || continue
    ! is_overwritten "$release" || { report "overwritten$tab${release##*/}" "$said" && continue; }
    report release "$path$tab$digest"
done

report_names

# The unit, and the environment that the running process was started with.
unit=$(systemctl show "$member_unit" --property=ActiveState,MainPID,UnitFileState,FragmentPath,NeedDaemonReload,WantedBy,$dependent_properties 2>/dev/null)
[ -z "$member_pid" ] || unit="ActiveState=active${newline}MainPID=$member_pid"
main_pid= environment= is_ready= # client.sh uses them, too
is_adopted || for path in "/etc/systemd/system/$member_unit.d"/*.conf; do [ ! -e "$path" ] || report drop_in "$path"; done
for line in $unit; do # not `read`: an older bash writes a here-document to /tmp, which may be full or read-only
    case ${line#WantedBy=} in *By=?* | *Of=?* | *To=?*) has_dependents=yes ;; *=*) ;; *.service | *.service\") has_dependents=yes ;; esac
    report "unit$tab${line%%=*}" "${line#*=}"
    case $line in MainPID=*) main_pid=${line#*=} && main_pid=${main_pid#0} ;; ActiveState=active) is_ready=yes ;; esac
done
[ -z "${has_dependents:-}" ] || report_starters
[ -z "${has_dependents:-}" ] && [ ! -e "$stopped_dependents" ] || report_dependents
if [ -n "$main_pid" ]; then
    n=0
    # Right after a start the process is still systemd (since 255: systemd-executor), and is about to become etcd.
    while exe=$(inspect "$main_pid" readlink "/proc/$main_pid/exe") && [ $n -lt 40 ]; do
        case $exe in */etcd) break ;; "$(readlink /proc/1/exe)" | */systemd-executor) sleep 0.05 ;; *) break ;; esac
        n=$((n + 1))
    done
    report exe "$exe"
    environment=$(environment_of "$main_pid")
    report_variables ETCD "text${tab}environ"
    if ! inspect "$main_pid" test -e "/proc/$main_pid/exe"; then # it has ended since, as an etcd does that cannot start
        main_pid= environment=
        report "unit${tab}MainPID" 0
    fi
fi

# The data directory: `wal` is a member's data. A first start that was interrupted leaves no write-ahead log, and a
# database of at most four empty pages: `unfinished`. Anything else: `files`.
# A member that has joined and has only lost its WAL counts as `wal`, too: etcd-status.sh reports that loss.
if [ -d "$log" ] || { [ -e /etc/etcd/identity.json ] && [ -f "$data/member/snap/db" ] && [ ! -L "$log" ]; }; then
    report data wal
elif [ -n "$(ls -A -- "$data" 2>/dev/null)" ]; then
    foreign=$(find "$data" -mindepth 1 ! -path "$data/member" ! -path "$data/member/snap" ! -name .touch \
        ! \( -path "$data/member/snap/db" -size -513 \) ! -path "$data/member/wal.tmp*" ! -type l -print -quit)
    report data "$([ -n "$foreign" ] && echo files || echo unfinished)"
fi
# etcd makes this file up to 16 MiB longer than its database, and only a running one can tell how large that is.
if [ -z "$main_pid" ] && size=$(stat -c %s -- "$data/member/snap/db" 2>/dev/null) && [ "$size" -gt 16777216 ]; then
    report database_size $((size - 16777216))
fi
if [ -L "$data/member/wal" ]; then
    log=$(readlink "$data/member/log") && report log_folder "${log%/*}"
fi
[ ! -d "$data" ] || stat -c %d -- "$data" "$data/.." | {
    read -r own && read -r outside && [ "$own" != "$outside" ] && report mounted "$data"
}
set --
for dir in "$disk" /opt/etcd $LOG; do
    existing "$dir"
    set -- "$@" "$dir"
done
stat -f -c '%a %S' -- "$@" | for path in "$data_directory" /opt/etcd $LOG; do # free blocks and block size
    read -r free && report room "$path$tab$free"
done

# Which processes listen on etcd's ports. The kernel takes 10 ms to list its connections, so this is left out if our own
# etcd listens in all places of LISTEN already.
value='' missing='' ports=''
[ -z "$is_ready" ] || is_adopted || variable 'ETCD_LISTEN_*_URLS'
set -f # an IPv6 address has brackets
# shellcheck disable=SC2086 # a list of words
set -- $LISTEN
set +f
for each; do
    case $value, in *"//$each,"*) ;; *) missing=yes ;; esac
done
if [ -n "$missing" ]; then
    for each; do ports="$ports\\|$(printf %04X "${each##*:}")"; done # as the kernel shows them
    open=$(inspect "${main_pid:-0}" ls -l "/proc/${main_pid:-0}/fd")
    sed -n 's/^ *[0-9]*: \([0-9A-F]*:\('"${ports#??}"'\)\) [0-9A-F:]* 0A \([^ ]* *\)\{5\}\([0-9]*\) .*/\1 \4/p' /proc/net/tcp /proc/net/tcp6 2>/dev/null | while read -r socket inode; do
        [ -n "$inode" ] || continue
        case $open in
        *"socket:[$inode]"*) owner=$main_pid ;;
        *) owner=$(find /proc/[0-9]*/fd -maxdepth 1 -lname "socket:\[$inode\]" 2>/dev/null | sed -n '1s|^/proc/\([0-9]*\)/.*|\1|p') ;;
        esac
        if [ -n "$owner" ] && [ "$owner" != "$main_pid" ]; then # the member may have started during this inspection
            find_member
            [ "$owner" != "${member_pid:-$(member_property MainPID 2>/dev/null)}" ] || continue
        fi
        # An etcd that ends again and again has closed its socket since.
        grep -q " $inode " /proc/net/tcp /proc/net/tcp6 2>/dev/null || continue
        program=
        [ -n "$owner" ] && read -r program <"/proc/$owner/comm"
        report listen "$socket$tab$owner$tab$program"
    done
fi
