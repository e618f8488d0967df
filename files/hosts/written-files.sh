# For apply.sh: tells the files that etcdops has written from those that somebody else
# has made or changed. Both functions only prepare files. They put them before the
# others in $staged, so that they are renamed first.
written=/etc/etcd/written.sha256

# PATH: a copy of what is there, unless etcdops has written it, or it stays the same
stage_copy() {
    if [ -L "$1" ]; then
        [ "$1" != /opt/etcd/current ] || return 0
    elif [ -f "$1" ]; then
        present=$(sha256sum -- "$1")
        ! grep -qsxF -- "$present" "$written" || return 0
        coming=
        [ -L "$1.etcdops-new" ] || coming=$(sha256sum <"$1.etcdops-new")
        [ "${coming%% *}" != "${present%% *}" ] || return 0
    else
        return 0
    fi
    copy=$1.before-$(date -u +%Y%m%dT%H%M%SZ)
    staged="$copy $staged"
    cp -pP -- "$1" "$copy.etcdops-new"
}

# PATH.etcdops-new ...: earlier digests stay, because a run may be interrupted or undone
stage_digests() {
    digests=$(sha256sum -- "$@")
    staged="$written $staged"
    {
        # the last 20 of each file, so that renewed certificates push out no others
        [ ! -f "$written" ] ||
            awk 'NR <= FNR { left[$2]++; next } left[$2]-- <= 20' "$written" "$written"
        printf '%s\n' "$digests" | sed 's/\.etcdops-new$//'
    } >"$written.etcdops-new"
}
