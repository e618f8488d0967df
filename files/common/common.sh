# Functions for the scripts in this folder. etcdops/programs.py puts this file before them.
tab=$(printf '\t') newline='
'

# What a script found goes to standard output, one fact a line: KEY<tab>VALUE.  etcdops/hosts/script_report.py reads it.
report() { printf '%s\t%s\n' "$1" "$2"; }
size_text() { # BYTES: as etcdops shows sizes, such as 4.1 MiB
    for unit in TiB:40 GiB:30 MiB:20; do
        tenths=$((($1 * 10 + (1 << ${unit#*:}) / 2) >> ${unit#*:}))
        [ $(($1 >> ${unit#*:})) = 0 ] || { echo "$((tenths / 10)).$((tenths % 10)) ${unit%:*}" && return; }
    done
    if [ "$1" -ge 1024 ]; then echo "$((($1 + 512) >> 10)) KiB"; else echo "$1 B"; fi
}
report_files() { # key=KEY FILE ...: line by line, so that one process is enough for many files
    if command -v awk >/dev/null; then
        awk '{ print "line\t" key "\t" $0 }' "$@" </dev/null
        return
    fi
    for word; do # not every host has awk; sed takes a process for each file
        case $word in key=*) prefix=$word ;; *) sed -e "s|^|line$tab${prefix#key=}$tab|" -e '$a\' -- "$word" || return ;; esac
    done
}
# PID COMMAND...: runs a command that reads /proc/PID. Without CAP_SYS_PTRACE, as in a
# container, root cannot read that of an etcd. Its own user can.
inspect() {
    inspected=/proc/$1
    shift
    if [ ! -e "$inspected/exe" ] && is_etcd "$inspected"; then
        set -- setpriv --reuid="$(stat -c %u "$inspected")" \
            --regid="$(stat -c %g "$inspected")" --clear-groups "$@"
    fi
    "$@"
} 2>/dev/null
is_etcd() { read -r comm <"$1/comm" && [ "$comm" = etcd ]; } # /proc/PID
environment_of() { # PID: the variables of a process, a line each; in a container, the flags as variables, too
    { tr '\0' '\n' <"/proc/$1/environ"; } 2>/dev/null ||
        inspect "$1" cat "/proc/$1/environ" | tr '\0' '\n'
    [ -n "${member_root:-}" ] || return 0
    # `--name value` is two words there: the first sed makes `--name=value` of them
    tr '\0' '\n' <"/proc/$1/cmdline" |
        sed -e ':join' -e '/^--*[a-z-]*$/{ $!N; s/\n\([^-]\)/=\1/; t join' -e 'P; D; }' |
        sed -n '/^--*[a-z-]*=/{ h; s/^--*/ETCD-/; s/=.*//
            y/abcdefghijklmnopqrstuvwxyz-/ABCDEFGHIJKLMNOPQRSTUVWXYZ_/; G; s/\n[^=]*//; p; }'
}
variable() { # PATTERN: sets $value to the values in $environment of all names that it matches, with commas between them
    value='' IFS=$newline
    set -f
    for line in $environment; do # ${environment#*NAME=} takes 2 ms in dash
        # shellcheck disable=SC2254 # a pattern, on purpose
        case $line in $1=*) value=$value,${line#*=} ;; esac
    done
    set +f
    unset IFS
    value=${value#,}
}
report_variables() { printf '%s\n' "$environment" | sed -n "s/^$1/line$tab$2$tab&/p"; } # PREFIX KEY: those of $environment whose names begin with PREFIX

give_up() { # also where stderr cannot be written
    echo "$*" >&2
    exit 1
}
last_words() { grep -v '^{' "$@" | tail -n 1; } # etcdctl and etcdutl log JSON before they say what is wrong
number() { sed -n "s/.*\"$1\":\([0-9][0-9]*\).*/\1/p"; } # NAME: that number in the JSON document on standard input
# CLUSTER: prints what record-times.sh has recorded of the cluster with this decimal id.
# In the first minute after a restore, the file is still that of the cluster before.
recorded_times() {
    { read -r recorded_for </var/lib/etcdops/times.cluster; } 2>/dev/null || return 0
    [ "$recorded_for" != "$1" ] || cat /var/lib/etcdops/times 2>/dev/null || :
}
digest() { # SHA-256 of standard input; openssl is three times as fast as sha256sum
    if command -v openssl >/dev/null; then openssl dgst -sha256 -r; else sha256sum; fi
}
is_overwritten() { # FOLDER of a release: whether its etcd is not the one that was installed; sets $said to what that says it is
    # archive.sha256 was written last
    [ ! -x "$1/etcd" ] || [ -n "$(find "$1/etcd" -cnewer "$1/archive.sha256" 2>/dev/null)" ] || return 1
    # etcd 3.4 says nothing on aarch64 without this variable
    said=$(ETCD_UNSUPPORTED_ARCH=arm64 "$1/etcd" --version 2>/dev/null | sed -n 's/^etcd Version: //p')
    [ "$said" != "${1##*/}" ]
}
existing() { # FOLDER: sets $dir to it, or to the nearest folder above it that exists
    dir=$1
    while [ ! -d "$dir" ]; do dir=${dir%/*}/ dir=${dir%/} dir=${dir:-/}; done
}
# FOLDER: makes it and those above it, for every user to enter. With a strict umask, `install -d` of uutils would make
# those above it for root alone.
make_folder() { [ -d "$1" ] || (umask 022 && mkdir -p -- "$1"); }
to_disk() { # PATH ...: waits until the disk has them; `sync PATH` of uutils would write all disks of the host
    case $(sync --version 2>/dev/null) in *uutils*) sync -f -- "$@" ;; *) sync -- "$@" ;; esac
}
same() { [ "$(stat -L -c %d:%i -- "$1" 2>/dev/null)" = "$(stat -L -c %d:%i -- "$2" 2>/dev/null)" ]; } # whether two paths are one
source_to() { # HOST, which may be a name: the address from which this host connects to it
    ip -o route get "$(getent ahosts "$1" | sed -n '1s/ .*//p')" 2>/dev/null | sed -n 's/.* src \([^ ]*\).*/\1/p'
}
expect_no_etcd() { # gives up while an etcd of ours runs; temporary-etcd.sh names its own drill, salvage and replay
    releases=$(readlink -f /opt/etcd) || return 0
    for each in /proc/[0-9]*; do
        case $(inspect "${each#/proc/}" readlink "$each/exe") in "$releases"/[0-9]*/etcd | "$releases"/[0-9]*'/etcd (deleted)') ;; *) continue ;; esac
        case " $(tr '\0' ' ' <"$each/cmdline" 2>/dev/null)" in *' --name drill '* | *' --name salvage '* | *' --name replay '*) continue ;; esac
        give_up "an etcd still runs: pid ${each#/proc/}"
    done
}
