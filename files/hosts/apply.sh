# Applies changes to a host. Standard input is a tar stream with `manifest` and the files that it names.
# First every new file is written beside its place, then all are renamed. If the disk is full, or the run is interrupted,
# before the renames, the host stays as it was, except for the account, empty directories and a mount of one.
# The manifest has one step a line, its fields separated by tabs.
set -eu
umask 077
export ETCD_UNSUPPORTED_ARCH=arm64 # etcd 3.4 runs on aarch64 only with this; other releases do not read it
make_folder /opt
find /opt -maxdepth 1 -name '.etcdops.*' -mmin +60 -exec rm -rf -- {} + # left by killed runs
work=$(mktemp -d /opt/.etcdops.XXXXXXXX) # in /opt, whose free space was checked
staged= syncing=
clean() {
    status=$?
    rm -rf -- "$work"
    for path in $staged; do rm -rf -- "$path.etcdops-new"; done
    to_disk /opt || : # $work held private keys
    exit $status
}
trap clean EXIT
trap 'exit 129' HUP INT TERM PIPE
tar -xf - -C "$work" --no-same-owner

release() { # VERSION SHA256 PROGRAMS, as the archive names them
    target=/opt/etcd/$1
    case $(digest <"$work/release") in "$2 "*) ;; *) give_up "the archive arrived damaged: its SHA-256 is not $2" ;; esac
    rm -rf -- "$target.etcdops-new"
    mkdir -- "$target.etcdops-new"
    staged="$staged $target"
    # shellcheck disable=SC2086 # a list of words
    tar -xzf "$work/release" -C "$target.etcdops-new" --strip-components=1 --no-same-owner --no-same-permissions $3
    chmod 755 "$target.etcdops-new" "$target.etcdops-new"/*
    to_disk "$target.etcdops-new"/* & # the disk can begin with this while the other files are prepared
    syncing=$!
    echo "$2" >"$work/archive.sha256"
    install -m 644 "$work/archive.sha256" "$target.etcdops-new/archive.sha256"
    "$target.etcdops-new/etcd" --version | grep -qxF "etcd Version: $1" ||
        give_up "the etcd in the archive says it is $("$target.etcdops-new/etcd" --version 2>&1 | head -n 1), not $1"
}

# Another installation may have a directory with the name of our release, and keep its data or certificates there.
is_shared_release() { # DIRECTORY
    [ -d "$1/before-etcdops" ] || { [ -d "$1" ] && [ ! -e "$1/archive.sha256" ]; }
}
merge_release() { # DIRECTORY: replaces only the binaries, and keeps the old ones
    make_folder "$1/before-etcdops"
    for new in "$1.etcdops-new"/etcd* "$1.etcdops-new/archive.sha256"; do
        name=${new##*/}
        [ ! -e "$1/$name" ] || [ -e "$1/before-etcdops/$name" ] || ln -- "$1/$name" "$1/before-etcdops/$name"
        mv -fT -- "$new" "$1/$name"
    done
    touch -- "$1/archive.sha256" # see is_overwritten
    rmdir -- "$1.etcdops-new"
    to_disk "$1/before-etcdops" "$1" /opt/etcd
}

# etcd only warns about a variable that it does not know, so a misspelt setting would have no effect.
settings() { # FILE VERSION
    etcd=/opt/etcd/$2/etcd
    [ -x "$etcd" ] || etcd=/opt/etcd/$2.etcdops-new/etcd
    [ -x "$etcd" ] || return 0
    "$etcd" --help 2>&1 | grep -oE -- '--[a-z0-9-]+' >"$work/flags" || :
    unknown=
    for flag in $(sed -n -e /^ETCD_UNSUPPORTED_ARCH=/d -e 's/^ETCD_\([A-Z0-9_]*\)=.*/--\1/p' "$1" | tr 'A-Z_' 'a-z-' | grep -vxFf "$work/flags"); do
        # The help leaves some flags out
        ! "$etcd" "$flag=1" --version 2>&1 | grep -q 'not defined' || unknown="$unknown $flag"
    done
    [ -z "$unknown" ] || give_up "etcd $2 has no setting${unknown}"
}

# etcd checks the revocation list only at the handshake, so the connections that are open now may have a revoked
# certificate. See revoked_connections.py.
note_connections() {
    [ -d /run/etcdops ] || mkdir /run/etcdops
    grep -hs ':[0-9A-F]\{4\} 01 ' /proc/net/tcp /proc/net/tcp6 |
        sed 's/^ *[0-9]*:/earlier/' | tr -s ' ' '\t' | cut -f 1,10 >/run/etcdops/connections
}

files= taken= late= timers= folder=/var/lib/etcd mount=
! grep -qx take-over "$work/manifest" || taken=yes # see takeover.sh
while IFS=$tab read -r step a b c d; do
    case $step in
    user)
        group=--user-group
        ! getent group etcd >/dev/null || group=--gid=etcd # userdel may have left it
        getent passwd etcd >/dev/null || useradd --system "$group" --no-create-home --home-dir /var/lib/etcd --shell /usr/sbin/nologin etcd
        set -- "$@" /etc # to be synced
        ;;
    dir)
        if [ -n "$taken" ] && [ -d "$c" ]; then
            late="$late $a,$b,$c" # the old etcd still runs as another user, and needs access until it has stopped
        else
            make_labelled_folder "${c%/*}/"
            install -d -m "$a" -o "${b%:*}" -g "${b#*:}" -- "$c"
        fi
        set -- "$@" "$c" "${c%/*}/"
        ;;
    data-folder)
        folder=$a mount=$work/$b
        [ -n "$taken" ] || move_data_folder "$folder" "$mount"
        ;;
    wal-folder) put_log /var/lib/etcd/default.etcd "$a" || give_up "the WAL cannot be in $a" ;;
    release) release "$a" "$b" "$c" ;;
    file)
        staged="$staged $c"
        install -m "$a" -o "${b%:*}" -g "${b#*:}" -- "$work/$d" "$c.etcdops-new"
        [ "$c" != "$member_record" ] || continue # member.sh changes that, too
        files="$files $c.etcdops-new"
        [ -n "$taken" ] || stage_copy "$c" # a takeover keeps the old files itself
        ;;
    settings) settings "$a.etcdops-new" "$b" ;;
    link)
        staged="$staged $b"
        case $b in */timers.target.wants/*) timers="$timers ${b##*/}" ;; esac
        make_labelled_folder "${b%/*}"
        ln -sfn -- "$a" "$b.etcdops-new"
        [ -n "$taken" ] || stage_copy "$b"
        ;;
    esac
done <"$work/manifest"
# shellcheck disable=SC2086 # a list of words
[ -z "$files" ] || [ ! -d /etc/etcd ] || stage_digests $files

[ -z "$syncing" ] || wait "$syncing" # Linux may report an error of the disk only once
# shellcheck disable=SC2046,SC2086 # managed paths have no spaces
[ -z "$staged" ] || to_disk $(find $(printf '%s.etcdops-new ' $staged) ! -type l)
trap '' HUP INT TERM PIPE # from here on the changes must be completed
if [ -n "$taken" ]; then
    take_over "$folder"
    [ -z "$mount" ] || move_data_folder "$folder" "$mount"
fi
for each in $late; do
    mode=${each%%,*} path=${each##*,} owner=${each%,*}
    owner=${owner#*,}
    install -d -m "$mode" -o "${owner%:*}" -g "${owner#*:}" -- "$path"
done
parents=/opt
for path in $staged; do
    old=
    case $path in
    /opt/etcd/[0-9]*)
        rm -rf -- "$path.etcdops-old" # left by a run that was killed here
        if is_shared_release "$path"; then
            merge_release "$path"
            continue
        fi
        [ ! -d "$path" ] || old=$path.etcdops-old # from another archive, or incomplete
        ;;
    esac
    revokes=
    if [ "$path" = /etc/etcd/ssl/revoked.crl ] && [ -f "$path" ]; then
        [ "$(digest <"$path")" = "$(digest <"$path.etcdops-new")" ] || revokes=yes
    fi
    [ -z "$old" ] || mv -T -- "$path" "$old"
    mv -fT -- "$path.etcdops-new" "$path"
    [ -z "$revokes" ] || note_connections
    [ -z "$old" ] || rm -rf -- "$old"
    parents="$parents ${path%/*}"
done
# shellcheck disable=SC2086 # a list of words
[ -z "$staged" ] || to_disk $parents # what is reported as done must survive a power cut
[ $# = 0 ] || to_disk "$@" || : # a network share may not sync directories
staged=

[ -z "$taken" ] || taken_over # before `enable`: etcd does not start at boot while the record is there
for each in /opt/etcd/[0-9]*/before-etcdops; do # a private directory stays private, but etcd must reach its binary
    [ ! -d "$each" ] || [ -e "$member_record" ] || find "${each%/*}" -maxdepth 0 ! -perm -001 -exec chown etcd {} + || :
done

# `enable` also reloads the units.
if grep -qx enable "$work/manifest"; then
    systemctl enable --quiet etcd.service
    to_disk /etc/systemd/system /etc/systemd/system/*.wants
elif grep -qx reload "$work/manifest"; then
    systemctl daemon-reload
fi
# shellcheck disable=SC2086 # a list of words
[ -z "$timers" ] || systemctl start $timers # now, and not only at the next boot
