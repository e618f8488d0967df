# etcd leaves the static pod of kubeadm: the kubelet stops it when its manifest has left the folder, and takeover.sh gives
# its data to our unit. static-pods.sh comes before this. While $moved exists, all that is needed to go back is in it:
#   etcd.yaml  the manifest     host.tar  the files of this host that a deploy replaces     owner  that of the data, and its mode
moved=/etc/kubernetes/moved-by-etcdops # on the disk of the manifests
replaced='/etc/etcd /etc/systemd/system/etcd.service /etc/systemd/system/etcd.service.d
    /etc/systemd/system/etcdops-* /usr/local/lib/etcdops
    /etc/systemd/system/timers.target.wants/etcdops-* /usr/local/bin/etcd /usr/local/bin/etcdctl /usr/local/bin/etcdutl'

look_at_control_plane() { # reports where the API server of this host listens, and whether a move was interrupted here
    manifest=$manifests/kube-apiserver.yaml
    if [ -e "$manifest" ]; then
        port=$(sed -n 's/^ *- --secure-port=//p' "$manifest")
        report api_port "${port:-6443}"
    fi
    [ ! -e "$moved" ] || systemctl is-active --quiet etcd.service || report cut_short yes
}
stop_container() { # of etcd alone: the API server waits until etcd is back
    rm -rf -- "$moved.new"
    install -d -m 700 -- "$moved.new"
    # shellcheck disable=SC2046,SC2086 # lists of paths
    tar -cPf "$moved.new/host.tar" --exclude='*.etcdops-new' $(ls -d $replaced 2>/dev/null)
    stat -c '%u:%g %a' /var/lib/etcd >"$moved.new/owner"
    to_disk "$moved.new"/* "$moved.new"
    mv -T -- "$moved.new" "$moved"
    find_member
    mv -T -- "$manifests/etcd.yaml" "$moved/etcd.yaml"
    to_disk "$manifests" "$moved"
    tries=0
    while [ -n "$member_pid" ] && [ -e "/proc/$member_pid" ]; do # the kubelet kills it after 30 s
        [ $((tries += 1)) -lt 900 ] || give_up 'the kubelet does not stop the container of etcd'
        sleep 0.1
    done
    give_backups_to etcd:etcd
}
give_backups_to() { # OWNER: the scheduled ones that are here
    folder=$(sed -n 's/^Environment=ETCDOPS_DIR=//p' /etc/systemd/system/etcdops-backup.service 2>/dev/null || :)
    [ ! -d "$folder" ] || chown -R "$1" -- "$folder"
}
back_to_container() { # from wherever the move has come to
    [ -d "$moved" ] || return 0 # it has not begun
    systemctl disable --quiet --now etcd.service etcdops-times.timer 2>/dev/null || :
    read -r owner mode <"$moved/owner"
    data=/var/lib/etcd
    [ -d $data/member ] || rm -f -- $data/member # see takeover.sh
    [ ! -d $data/default.etcd/member ] || mv -T -- $data/default.etcd/member $data/member
    rmdir -- $data/default.etcd 2>/dev/null || :
    chown -R "$owner" -- $data/member
    chown "$owner" -- $data
    chmod "$mode" -- $data
    give_backups_to "$owner"
    # shellcheck disable=SC2086 # a list of paths
    rm -rf -- $replaced
    tar -xpPf "$moved/host.tar"
    systemctl daemon-reload
    systemctl start etcdops-times.timer 2>/dev/null || : # if backups are scheduled
    sync -f /etc /usr/local /var/lib/etcd
    [ ! -e "$moved/etcd.yaml" ] || mv -T -- "$moved/etcd.yaml" "$manifests/etcd.yaml"
    to_disk "$manifests"
    rm -rf -- "$moved"
    to_disk "${moved%/*}"
    systemctl restart kubelet # or it may go on showing etcd as stopped
}
stay_outside() { # from here on there is no way back
    [ ! -e "$moved" ] || mv -T -- "$moved" "$moved.done" # at once, because a rollback needs all of it
    [ ! -e "$moved.done/etcd.yaml" ] || mv -- "$moved.done/etcd.yaml" /etc/etcd/adopted/
    rm -rf -- "$moved.done"
    sync -f /etc
}
