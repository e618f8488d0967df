# Defines functions that compare this member with the others. Requires client.sh.

# Splits the JSON array that "etcdctl endpoint" prints into one line per endpoint.
split_endpoints() { sed 's/},{"Endpoint"/}\n{"Endpoint"/g'; }

# ID: selects the lines on standard input that have this decimal ID.
of_cluster() { grep "\"cluster_id\":$1,"; }
of_member() { grep -m 1 "\"member_id\":$1,"; }

# TIMEOUT: prints the status of each endpoint that responds within that time.
endpoint_statuses() {
    client --dial-timeout="$1" --command-timeout="$1" endpoint status --cluster \
        --write-out=json 2>/dev/null </dev/null | split_endpoints
}

# FIELD OPERATOR NUMBER: succeeds if the field passes this test for at least half of
# the members on standard input.
is_outvoted() (
    counted='' members=0 against=0
    while read -r line; do
        id=$(echo "$line" | number member_id)
        value=$(echo "$line" | number "$1")
        [ -n "$value" ] || continue
        # A member may have several endpoints.
        case " $counted " in *" $id "*) continue ;; esac
        counted="$counted $id"
        members=$((members + 1))
        if test "$value" "$2" "$3"; then against=$((against + 1)); fi
    done
    [ "$against" -gt 0 ] && [ $((2 * against)) -ge "$members" ]
)

# INDEX: prints, for each status on standard input, the lowest revision that its member
# can have had at this Raft index. Each entry raises the revision by at most one.
revisions_at() (
    while read -r line; do
        applied=$(echo "$line" | number raftAppliedIndex)
        revision=$(echo "$line" | number revision)
        [ "${applied:-0}" -le "$1" ] || revision=$((revision - (applied - $1)))
        echo "\"member_id\":$(echo "$line" | number member_id),\"revision\":$revision"
    done
)

# STATUSES REVISION MEMBER_ID: succeeds if that member is missing writes. REVISION must
# come from a linearizable read on that member after STATUSES, so that it is at least as
# high as any of them if the member is intact. Hashes would pause the members' writes.
is_missing_writes() (
    echo "$1" | is_outvoted revision -gt "$2" && return
    # Writes since STATUSES can hide a gap, so also query the member before the others.
    urls=$({ echo "$1" | of_member "$3" && echo "$1"; } | cut -d '"' -f 4 | tr '\n' ,)
    [ -n "$urls" ] || return
    for _ in 1 2 3; do # etcd does not read its revision and its index atomically
        # shellcheck disable=SC2086,SC2154 # client.sh sets $SECURE to a list of flags
        sample=$(etcdctl --endpoints="${urls%,}" $SECURE endpoint status \
            --write-out=json 2>/dev/null </dev/null | split_endpoints)
        own=$(echo "$sample" | of_member "$3") || return
        echo "$sample" | revisions_at "$(echo "$own" | number raftAppliedIndex)" |
            is_outvoted revision -gt "$(echo "$own" | number revision)" || return
    done
)
