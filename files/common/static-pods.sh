# The static pods of kubeadm: the kubelet runs each manifest in its folder, and stops what has left that.
# The API server only knows the etcd of its own host, and the other two only know the API server. So all four go together.
manifests=/etc/kubernetes/manifests
stopped=/etc/kubernetes/stopped-by-etcdops # on the same disk, so that a manifest is always in one of the two folders
move_pods() { # FROM TO: returns 1 if there was nothing to move
    moved=1
    for pod in etcd kube-apiserver kube-controller-manager kube-scheduler; do
        [ -e "$1/$pod.yaml" ] || continue
        mv -fT -- "$1/$pod.yaml" "$2/$pod.yaml" || exit 1
        moved=0
    done
    to_disk "$1" "$2"
    return $moved
}
a_pod_runs() {
    for each in /proc/[0-9]*; do
        read -r name <"$each/comm" || continue
        case $name in etcd | kube-apiserver | kube-controller | kube-scheduler) ;; *) continue ;; esac # 15 letters at most
        # Pods of applications have such names, too, but a network of their own.
        [ ! "$each/root" -ef / ] && [ "$each/ns/net" -ef /proc/self/ns/net ] || continue
        tr '\0' ' ' <"$each/cmdline" | grep -q '^[^ ]*kube-controllers ' || return 0 # which is Calico's
    done 2>/dev/null
    return 1
}
pods_are_stopped() { [ -e "$stopped/etcd.yaml" ]; }
stop_pods() {
    install -d -m 700 -- "$stopped"
    move_pods "$manifests" "$stopped"
    tries=0
    while a_pod_runs; do # the kubelet kills them after 30 s
        [ $((tries += 1)) -lt 450 ] || give_up 'the kubelet does not stop etcd and the API server'
        sleep 0.2
    done
}
start_pods() {
    [ -d "$stopped" ] && move_pods "$stopped" "$manifests" || return 0
    rmdir -- "$stopped"
    systemctl restart kubelet # or it may go on showing them as stopped
}
