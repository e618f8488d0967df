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

# STATUSES REVISION MEMBER_ID: prints "differs" if that member is missing writes or a
# majority has another hash, "disputed" if no hash has a majority, or else nothing.
# REVISION must come from a linearizable read on that member after STATUSES, so that it
# is at least as high as any of them if the member is intact.
data_verdict() (
    echo "$1" | is_outvoted revision -gt "$2" && echo differs && return
    # Hashes are comparable only within one release, and after the same compaction.
    version=$(echo "$1" | of_member "$3" | grep -o '"version":"[^"]*"') || return
    urls=$(echo "$1" | grep -F "$version" | cut -d '"' -f 4 | tr '\n' ,)
    case ${urls%,} in *,*) ;; *) return 1 ;; esac # there is nothing to compare with
    # shellcheck disable=SC2086,SC2154 # client.sh sets $SECURE to a list of flags
    hashes=$(etcdctl --endpoints="${urls%,}" $SECURE --command-timeout=60s \
        endpoint hashkv --rev="$2" --write-out=json 2>/dev/null | split_endpoints)
    own=$(echo "$hashes" | of_member "$3") || return
    compaction=$(echo "$own" | grep -o '"compact_revision":[-0-9]*[,}]') || return
    hashes=$(echo "$hashes" | grep -F "$compaction")
    has_majority() {
        ! echo "$hashes" | is_outvoted hash -ne "$(echo "$1" | number hash)"
    }
    has_majority "$own" && return
    echo "$hashes" | {
        while read -r other; do
            has_majority "$other" && echo differs && exit
        done
        echo disputed
    }
)
