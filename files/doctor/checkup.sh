# shellcheck disable=SC2154 # common.sh and host-facts.sh set data and tab
# What the check-up needs to know in addition to host-facts.sh, which comes before this.
read -r hostname </proc/sys/kernel/hostname
report hostname "$hostname"
! command -v kubeadm >/dev/null || report kubeadm yes
{ command -v curl || wget --version; } >/dev/null 2>&1 || report no_http_client yes
read -r _ load _ </proc/loadavg # of the last five minutes
report load "$load"
report processors "$(grep -c '^cpu[0-9]' /proc/stat)"
report account "$(getent passwd etcd 2>/dev/null)"
report restarts "$(member_property NRestarts 2>/dev/null)"
existing "$data"
report filesystem "$(stat -f -c %T -- "$dir")"

# Which ports of the other members this host can connect to, and from which of its addresses; all are tried at the same
# time.
#
# A connection that opens is no proof: where the MTU is wrong, only small packets arrive. etcd answers a request that is no
# TLS, or closes the connection. If it does so for a small one and not for a large one, large packets get lost.
# The first byte makes etcd log the request as SSLv2, so that rejected.sh can tell it from a client's plain HTTP.
# shellcheck disable=SC2016 # the inner shell expands them
exchange='trap "" PIPE
ask() {
    exec 3<>"/dev/tcp/$1/$2" && printf "\x80GET /%0$3d HTTP/1.0\r\n\r\n" 0 >&3
    read -r -t 1 -n 1 <&3
    [ $? -le 128 ] # more: there was no answer in time
}
now() { took=${EPOCHREALTIME:-0} took=${took/[.,]/}; } # in microseconds; a bash below 5 has no such clock
now
began=$took
ask "$0" "$1" 1 || exit
now
took=$((took - began))
ask "$0" "$1" 3000 || ask "$0" "$1" 3000 || took="$took lost"
echo "$took"'
examine_port() { # NAME ADDRESS PORT
    ! reach "$@" || report "exchange$tab$1$tab$3" "$(timeout 5 bash -c "$exchange" "$2" "$3" 2>/dev/null)"
    report "route$tab$1$tab$3" "$(source_to "$2")"
}
each_port examine_port
(report_firewall)
