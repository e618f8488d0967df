# COMMAND...: runs it until standard input ends, as it does when the connection is lost. Otherwise a command that prints
# something now and then would go on for long.
while_connected() {
    exec 3<&0
    "$@" 3<&- &
    command=$!
    { cat <&3; kill $command; } >/dev/null 2>&1 &
    wait $command
    code=$?
    kill $! 2>/dev/null
    return $code
}
