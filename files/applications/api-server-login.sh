# Reports how an API server on this host logs in to etcd. api-server.sh comes before it.
# shellcheck disable=SC2154 # common.sh sets $tab
with_content() { # FILE: its name, and its certificates in base64
    printf '%s\t' "$1"
    sed -n '/BEGIN CERT/,/END CERT/p' "$1" 2>/dev/null | base64 -w0
}
api_certificate=$(api_server_file etcd-certfile)
if [ -n "$api_certificate" ]; then
    api_ca=$(api_server_file etcd-cafile)
    api_pid=$(api_server_pid)
    report api_certificate "$(with_content "$api_certificate")"
    report api_ca "$(with_content "$api_ca")"
    if [ -n "$api_pid" ]; then
        booted=$(sed -n 's/^btime //p' /proc/stat)
        ticks=$(cut -d ' ' -f 22 "/proc/$api_pid/stat") # of a hundredth of a second
        started=$((booted + ticks / 100 + 1))
        changed=$(stat -L -c %Z "$api_ca" 2>/dev/null)
        report api_process "$api_pid$tab$((started - ${changed:-0}))"
    fi
fi
