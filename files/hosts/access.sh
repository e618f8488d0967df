# Reports who uses the etcd on this host. It only reads.
#   $1  the account that etcd runs as
#   the rest: files and directories to search for certificates and keys
#   OLD_UNIT  if set, the unit whose address filter is about to be dropped
# Output:
#   socket     LOCAL_ADDRESS:PORT REMOTE_ADDRESS:PORT INODE, for each connection
#   own        INODE, for each socket of etcd or of our timers
#   pem        PATH, for each certificate or key
#   key        PATH, for each private key
#   reader     ACCOUNT PATH, for each account other than root and etcd's own
#   unchecked  ACCOUNT, if its access could not be tested
#   directory  PATH MODE OWNER:GROUP GROUPS_OF_OWNER
#   acl        PATH, for each of those directories that has an ACL
#   address_filter  yes, if OLD_UNIT has one
# shellcheck disable=SC2154 # common.sh sets $tab and $newline
etcd_account=$1
shift

# etcd's JSON gateway and our own timers are not clients, but its proxies are.
is_server() { # /proc/PID
    is_etcd "$1" || return
    ! tr '\0' '\n' <"$1/cmdline" | sed -n 2p | grep -qx -e grpc-proxy -e gateway
}
own_sockets() {
    timers=$(grep -ls '/etcdops-[a-z]*\.service' /proc/[0-9]*/cgroup)
    for process in /proc/[0-9]*; do
        case $timers in *"$process/"*) ;; *) is_server "$process" || continue ;; esac
        inspect "${process#/proc/}" ls -l "$process/fd"
    done
}

# There may be tens of thousands, so the control machine joins the two lists.
report_sockets() {
    # State 01 is "established". sed would be slow at picking the fields.
    grep -h ':[0-9A-F]\{4\} 01 ' /proc/net/tcp /proc/net/tcp6 |
        sed 's/^ *[0-9]*:/socket/' | tr -s ' ' '\t' | cut -f 1-3,10
    own_sockets | sed -n "s/.* socket:\[/own$tab/p" | tr -d ']'
}

# Prints UID, GID and setpriv's option for the groups. A running service may have more
# groups than its account, or an account that /etc/passwd does not list. etcd's own
# account counts only if it runs another program too.
identities() {
    while IFS=: read -r name _ uid gid _; do
        [ "$name" = "$etcd_account" ] || echo "$uid $gid --init-groups"
    done </etc/passwd
    for process in /proc/[0-9]*; do
        ! is_etcd "$process" || continue
        while read -r field first rest; do
            case $field in
            Uid:) uid=$first ;;
            Gid:) gid=$first ;;
            Groups:)
                groups=$gid
                for group in $first $rest; do groups=$groups,$group; done
                echo "$uid $gid --groups=$groups" && break
                ;;
            esac
        done <"$process/status"
    done
}

# Ask the kernel, which also knows about ACLs, symlinks and parent directories.
report_readers() { # FILE ...
    identities | sort -u | while read -r uid gid groups; do
        name=$(id -nu "$uid") || name=$uid
        [ "$uid" != 0 ] && [ "$name" != etcd ] || continue
        # shellcheck disable=SC2016 # the inner shell expands them
        setpriv --reuid="$uid" --regid="$gid" "$groups" sh -c 'for file; do
            if true <"$file"; then printf "reader\t%s\t%s\n" "$0" "$file"; fi
        done' "$name" "$@" </dev/null || report unchecked "$name"
    done
}

report_pem_files() { # PATH ...
    for path; do
        [ -d "$path" ] || continue
        groups=$(id -Gn "$(stat -L -c %U -- "$path")")
        report directory "$(stat -L -c "%n$tab%a$tab%U:%G" -- "$path")$tab$groups"
        case $(ls -dlL -- "$path") in ??????????+*) report acl "$path" ;; esac
    done
    files=$(find -L "$@" -maxdepth 3 \( -name member -o -name "*$tab*" \) -prune -o \
        -type f -size -128 -exec grep -l -- '^-----BEGIN ' {} + | sort -u)
    IFS=$newline
    set -f
    # shellcheck disable=SC2086 # one path on each line
    set -- $files
    set +f
    unset IFS
    for file; do
        report pem "$file"
        ! grep -qs 'PRIVATE KEY' -- "$file" || report key "$file"
    done
    [ $# = 0 ] || report_readers "$@"
}

report_address_filter() {
    # Hardened units often deny link-local and multicast addresses, which no client has.
    denied=$(systemctl show --property=IPAddressDeny --value -- "$OLD_UNIT" |
        tr ' ' '\n' | grep -Ev '^(169\.254\.|224\.|fe80:|ff00:)')
    # Match a network, since an old systemctl may print a placeholder instead.
    case $denied in */*) report address_filter yes ;; esac
}

{
    report_sockets
    [ -z "${OLD_UNIT:-}" ] || report_address_filter
    [ $# = 0 ] || report_pem_files "$@"
} 2>/dev/null || :
