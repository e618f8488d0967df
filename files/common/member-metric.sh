# Defines member_metric(). client.sh comes before this.
# shellcheck disable=SC2016,SC2154 # bash expands the words, and variable() sets $value

# Prints the value of a metric of this host's member; nothing unless that serves its
# metrics with plain HTTP. It answers also while it waits for the other members.
member_metric() { # NAME
    variable ETCD_LISTEN_METRICS_URLS
    case $value in http://*) address=${value#http://} ;; *) return 0 ;; esac
    address=${address%%,*}
    timeout 2 bash -c 'exec 3<>"/dev/tcp/$0/$1" &&
        printf "GET /metrics HTTP/1.0\r\n\r\n" >&3 &&
        exec sed -n "s/^$2 //p" <&3' "${address%:*}" "${address##*:}" "$1" 2>/dev/null
    return 0
}
