# Functions that find out whether this host reaches the members.
#   NAMES     their DNS names
#   TARGETS   a line for each port: NAME ADDRESS PORT
#   PATIENCE  seconds to wait for a connection
# shellcheck disable=SC2154 # common.sh sets tab and newline

report_names() { # all at once: a DNS server that does not answer takes seconds
    for name in ${NAMES:-}; do
        report "resolved$tab$name" "$(addresses_of "$name" | sort -u | tr '\n' ' ')" &
    done
    wait
}
addresses_of() { timeout 5 getent ahosts "$1" | sed 's/ .*//'; } # NAME

each_port() { # FUNCTION: calls it with each line of TARGETS, all at the same time
    [ -n "$TARGETS" ] && command -v bash >/dev/null || return 0
    printf '%s\n' "$TARGETS" | {
        while read -r name address port; do
            "$1" "$name" "$address" "$port" </dev/null &
        done
        wait
    }
}

# NAME ADDRESS PORT: reports the exit code and the error of a connection. The time may
# also run out on a slow host before bash has tried, or while the DNS is asked. That
# says nothing of the port, so nothing is reported then.
reach() {
    # shellcheck disable=SC2016 # the inner shell expands them
    connect='echo trying; exec 3<>"/dev/tcp/$0/$1" && echo connected'
    said=$(timeout "$PATIENCE" bash -c "$connect" "$2" "$3" 2>&1)
    code=$?
    case $code:$said in
    *connected) code=0 ;;
    124:) return 1 ;;
    124:trying) timeout 1 getent ahosts "$2" >/dev/null || return 1 ;;
    esac
    # bash says first what is wrong, and then repeats it in other words
    said=${said#trying}
    said=${said#"$newline"}
    report "reach$tab$1$tab$3" "$code$tab${said%%"$newline"*}"
    return "$code"
}
