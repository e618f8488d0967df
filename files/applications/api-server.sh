# Finds the files with which an API server of Kubernetes on this host logs in to etcd.
api_server_pid() {
    for process in /proc/[0-9]*; do
        IFS= read -r program 2>/dev/null <"$process/comm" || continue
        [ "$program" != kube-apiserver ] || { echo "${process#/proc/}" && return; }
    done
}

# The manifest comes first: with a certificate that has ended, no API server runs.
api_server_file() { # FLAG
    {
        cat /etc/kubernetes/manifests/kube-apiserver.yaml ||
            tr '\0' '\n' <"/proc/$(api_server_pid)/cmdline"
    } 2>/dev/null | sed -n "s/^[ \"'-]*--$1=\([^\"']*\).*/\1/p" | head -n 1
}
