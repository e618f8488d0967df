# Defines client(): etcdctl for the member on this host.  It uses the endpoint and TLS mode that the running process was
# started with, because etcd.conf may have changed since.  Standard input begins with an etcd user and its password, a
# line each; both are empty if the certificate names the user.  They are only passed on in the environment.
IFS= read -r ETCDCTL_USER || :
IFS= read -r ETCDCTL_PASSWORD || :
[ -z "$ETCDCTL_USER" ] || export ETCDCTL_USER ETCDCTL_PASSWORD
find_member
pid=${main_pid:-} # of host-facts.sh
[ -n "$member_unit" ] || pid=${member_pid:-0}
# Mostly, etcd is the only process in the control group of its service. systemctl takes 20 ms to name it.
[ -n "$pid" ] || { read -r pid && ! read -r _ && read -r name <"/proc/$pid/comm" && [ "$name" = etcd ]; } \
    2>/dev/null <"/sys/fs/cgroup/system.slice/$member_unit/cgroup.procs" ||
    pid=$(systemctl show "$member_unit" --property=MainPID --value 2>/dev/null)
environment=${environment:-$(environment_of "${pid:-0}")}
ssl=/etc/etcd/ssl
pair=$ssl/client
[ -e $pair.pem ] || pair=$ssl/server # certificates from before members had one for etcdctl
variable ETCD_ADVERTISE_CLIENT_URLS
ENDPOINT=${value%%,*} # not 127.0.0.1, which the user's own certificate may not cover
SECURE="--cacert=$ssl/ca.pem --cert=$pair.pem --key=$pair-key.pem"
[ -e $pair.pem ] || SECURE= # the cluster has no TLS
if is_adopted; then # it uses its old certificates until `inv deploy` replaces them
    ENDPOINT=$(member_setting ENDPOINT)
    SECURE=$(member_setting SECURE | sed "s|=/|=$member_root/|g")
    PATH=$PATH:$(member_file BIN_DIR)
fi
CLIENT="etcdctl --endpoints=${ENDPOINT:-https://127.0.0.1:2379} $SECURE --dial-timeout=4s"
client() { $CLIENT "$@"; }
