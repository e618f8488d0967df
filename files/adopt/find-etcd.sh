# Finds any etcd that runs on this host: how it was started, and by which unit. Also finds files that may be a CA's
# key.
set -u
seen=
for each in /proc/[0-9]*; do
    exe=$(readlink "$each/exe" 2>/dev/null) || continue
    case ${exe% (deleted)} in */etcd) ;; *) continue ;; esac
    pid=${each#/proc/}
    service=$(sed -n 's|.*/\([^/]*\.service\)\(/.*\)\{0,1\}$|\1|p' "$each/cgroup" | sed -n 1p)
    [ "$(sed -n 's/^NSpid:.*\t//p' "$each/status")" = "$pid" ] || service= # it runs in a container, not in a unit
    root=
    if [ -z "$service" ] && [ ! "$each/root" -ef / ]; then
        root=$each/root
        report "cgroup$tab$pid" "$(sed -n '$p' "$each/cgroup")"
        report "mounts$tab$pid" "$(cut -d ' ' -f 5 "$each/mountinfo" | tr '\n' ' ')"
    fi
    report process "$pid$tab$exe$tab$(stat -c %U "$each")$tab$(readlink "$each/cwd")$tab$service"
    report "argv$tab$pid" "$(base64 -w0 <"$each/cmdline")"
    # ETCD's variables with their values, of all others only the names: they may hold secrets.
    report "environ$tab$pid" "$(tr '\0' '\n' <"$each/environ" | sed -n '/^ETCD/p; s/^\([A-Za-z_][A-Za-z0-9_]*\)=.*/\1/p' | base64 -w0)"
    config=$(tr '\0' '\n' <"$each/cmdline" | sed -n 's/^--\{0,1\}config-file=//p; /^--\{0,1\}config-file$/{ n; p; }' | sed -n '$p')
    [ -n "$config" ] || config=$(tr '\0' '\n' <"$each/environ" | sed -n 's/^ETCD_CONFIG_FILE=//p')
    if [ -n "$config" ] && [ -f "$each/cwd/$config" ]; then config=$each/cwd/$config; else config=${config:+$root$config}; fi
    [ -z "$config" ] || report "config$tab$pid" "$(base64 -w0 <"$config" 2>/dev/null)"
    if [ -n "$service" ]; then
        systemctl show "$service" --property=MainPID,FragmentPath,DropInPaths,Type | while IFS='=' read -r key value; do
            report "unit$tab$pid$tab$key" "$value"
        done
        report "text$tab$pid" "$(systemctl cat "$service" 2>/dev/null | base64 -w0)"
    fi
    seen="$seen $root${exe% (deleted)}"
done
etcdctl=$(command -v etcdctl)
for exe in $seen; do
    [ -n "$etcdctl" ] || [ ! -x "${exe%/etcd}/etcdctl" ] || etcdctl=${exe%/etcd}/etcdctl
done
report etcdctl "$etcdctl"
# Signs of tools that run etcd themselves
report files "$(ls -d /etc/kubernetes/manifests/etcd.yaml /var/lib/rancher/*/agent/pod-manifests/etcd.yaml \
    /var/lib/rancher/k3s/server/db/etcd 2>/dev/null | tr '\n' ' ')"
# cfssl, the examples of openssl, easyrsa and kubeadm use these names for a CA's key.
timeout 10 find /root /etc /home /opt /srv /usr/local -xdev -maxdepth 7 -type f -size -33 \
    \( -name '*ca*key*.pem' -o -name '*ca.key' -o -name '*ca*key.key' -o -name 'ca-*.key' -o -name 'rootCA.key' \) \
    ! -path '*/site-packages/*' -print 2>/dev/null | sed -n 1,20p | while read -r path; do
    ! grep -q 'PRIVATE KEY' "$path" || report "key$tab$path" "$(base64 -w0 <"$path")"
done
