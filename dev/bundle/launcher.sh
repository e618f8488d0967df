#!/bin/sh
# etcdops for Linux on @MACHINE@, with its own Python.
#
# A ZIP archive follows this script. The first run unpacks it into PARENT/etcdops-UID/,
# for the first PARENT that is safe, has enough space and allows programs to run.
# This needs only coreutils and flock: the bundled Python does the decompression.

# Print the directory that holds the unpacked archive. Call this only within $(...), so
# that its variables, PATH and umask do not reach etcdops.
find_tree() {
    file=$1
    sha256=@SHA256@
    version=@VERSION@
    megabytes=@MEGABYTES@
    export PATH=/usr/bin:/bin:/usr/sbin:/sbin LC_ALL=C
    unset CDPATH
    umask 077
    uid=$(id -u) || exit
    problems=

    if ! try_each_parent use_tree 2>/dev/null; then
        require_supported_system
        try_each_parent create_tree ||
            fail "could not unpack etcdops; set ETCDOPS_UNPACK_DIR to a directory \
that has $megabytes MB free, allows programs to run, and only you can write to$problems"
    fi
    printf '%s\n' "$base/$version"
}

fail() {
    printf 'error: %s\n' "$1" >&2
    exit 2
}

# Report why a directory cannot be used.
reject() {
    printf '%s\n' "$1" >&2
    return 1
}

# Call the function $1 with each candidate for PARENT, until it succeeds.
try_each_parent() {
    if [ -n "${ETCDOPS_UNPACK_DIR:-}" ]; then
        "$1" "$ETCDOPS_UNPACK_DIR"
        return
    fi
    cache=${XDG_CACHE_HOME:-${HOME:-.}/.cache}
    case $cache in /*) "$1" "$cache" && return ;; esac
    # A system service has no HOME, and sudo may keep the HOME of another user.
    own_cache=$(getent passwd "$uid" | cut -d: -f6)/.cache
    case $own_cache in "$cache" | /.cache) ;; /*) "$1" "$own_cache" && return ;; esac
    "$1" /var/tmp || "$1" /tmp || "$1" /dev/shm
}

# Print the directory $1 without symbolic links or a trailing slash. A link could be
# redirected after it has been checked. Call this only within $(...).
resolve() {
    cd -P -- "$1" 2>/dev/null && printf '%s\n' "${PWD%/}"
}

# Fail if any user but us and root could alter what the resolved path $1 leads to.
require_trusted() {
    path=$1
    set --
    while [ -n "$path" ]; do
        set -- "$path" "$@"
        path=${path%/*}
    done
    # From the top down, so that no entry can be swapped after its check. A POSIX ACL
    # that grants write access shows in the group bits.
    set -- / "$@"
    entries=$(stat -c %u:%A -- "$@") || return
    for entry in $entries; do
        case $entry in
        0:* | "$uid":*) ;;
        *) reject "$1 belongs to another user" || return ;;
        esac
        case ${entry#*:} in
        d????-??-?) ;;
        # Others cannot replace our entry in a sticky directory such as /tmp, but they
        # can add files to it.
        d*[tT]) [ $# -gt 1 ] || reject "other users can write to $1" || return ;;
        d*) reject "other users can write to $1" || return ;;
        *) reject "$1 is not a directory" || return ;;
        esac
        shift
    done
}

# Set "base" for the parent $1, and succeed if this version is unpacked there.
use_tree() {
    base=$(resolve "$1") || return
    base=$base/etcdops-$uid
    [ -x "$base/$version/bin/python" ] && require_trusted "$base/$version"
}

require_supported_system() {
    system=$(uname -sm)
    [ "$system" = 'Linux @MACHINE@' ] ||
        fail "this file is for Linux @MACHINE@, but this machine is $system"
    libc=$(getconf GNU_LIBC_VERSION 2>/dev/null)
    case $libc in
    glibc?2.2[89]* | glibc?2.[3-9][0-9]*) ;;
    *) fail "this file needs glibc 2.28 or newer, but this machine has \
${libc:-a different C library}; run it on another machine" ;;
    esac
    command -v flock >/dev/null ||
        fail 'the first run needs flock; install the package util-linux'
}

# Like use_tree, but unpack first. The reason for a failure is added to "problems".
create_tree() {
    problem=$({ (enter_base "$1" && unpack_once) && use_tree "$1"; } 2>&1 </dev/null)
    case $? in
    0) use_tree "$1" && return ;;
    65) fail "$file is truncated or corrupt; copy it to this machine again" ;;
    130) exit 130 ;;
    esac
    problems="$problems
  $1: $(printf '%s\n' "$problem" | tail -n 1)"
    return 1
}

# Create PARENT/etcdops-UID for the parent $1, and make it the working directory.
enter_base() {
    if [ ! -e "$1" ]; then # ~/.cache may not exist yet
        above=$(resolve "$(dirname -- "$1")") || reject 'no such directory' || return
        require_trusted "$above" && make_directory "$above/$(basename -- "$1")" ||
            return
    fi
    base=$(resolve "$1") || reject 'not an accessible directory' || return
    base=$base/etcdops-$uid
    make_directory "$base" && require_trusted "$base" && cd -- "$base" || return
}

# A concurrent run may create the directory first.
make_directory() {
    mkdir -m 700 -- "$1" || [ -e "$1" ]
}

# Unpack into "partial" and rename that, unless a concurrent run has done so.
unpack_once() (
    exec 9>>lock
    flock -w 300 9 || reject 'another run has been unpacking for 5 minutes' || exit
    if [ -x "$version/bin/python" ]; then exit; fi

    trap 'rm -rf "$base/partial"' EXIT
    trap 'exit 130' HUP INT TERM
    rm -rf partial && delete_old_versions && mkdir partial || exit
    (cd partial && require_room_to_run && unpack) || exit
    # Without the sync, a power failure could leave empty files under the final name.
    sync -f partial && rm -rf "$version" && mv partial "$version"
)

# Keep the versions that are running, each of which holds a lock, and the latest one,
# which may be about to start.
delete_old_versions() {
    # shellcheck disable=SC2012 # the names are hexadecimal
    ls -td -- [0-9a-f]??????????????? 2>/dev/null | tail -n +2 | while read -r old; do
        if flock -n "$old/in-use" mv "$old" partial; then rm -rf partial; fi
    done
}

# The space is checked in advance, because etcd may be writing to the same disk.
require_room_to_run() {
    free=$(($(stat -f -c '%a * %S' .) / 1000000))
    [ "$free" -ge "$megabytes" ] || reject "only $free MB are free" || return
    : >probe && chmod +x probe || return
    [ -x probe ] || reject 'the file system is mounted noexec' || return
    rm probe
}

unpack() {
    # Everything below comes from this private copy, even if the file is replaced.
    tail -n +@PAYLOAD_LINE@ -- "$file" >payload.zip || return
    found=$(sha256sum <payload.zip) || return
    [ "$found" = "$sha256  -" ] || return 65

    # Python and its zlib are stored uncompressed. They import the rest of the standard
    # library straight from the archive.
    @COPY_BOOTSTRAP_FILES@
    env -i PYTHONHOME=./ PYTHONPATH=payload.zip:payload.zip/@STDLIB@ \
        bin/python -BPSs -m unpack payload.zip && rm payload.zip
}

# Copy $3 bytes at the offset $2 of the archive to the file $1.
copy() {
    mkdir -p "${1%/*}" &&
        tail -c "+$(($2 + 1))" payload.zip 2>/dev/null | head -c "$3" >"$1" &&
        chmod +x "$1"
}

case $0 in /*) set -- "$0" "$@" ;; *) set -- "$PWD/$0" "$@" ;; esac
etcdops_tree=$(find_tree "$1") || exit
shift
exec "$etcdops_tree/bin/python" -I "$etcdops_tree/start.py" "$0" "$@"
