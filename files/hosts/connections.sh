# Reports both addresses of each connection to the client port of the running member.
# config.yaml may name another port by now. member.sh comes before this.
# shellcheck disable=SC2154 # common.sh sets $tab
find_member
connections_pid=${member_pid:-0}
[ -z "$member_unit" ] ||
    connections_pid=$(systemctl show "$member_unit" --property=MainPID --value)
environment=${environment:-$(environment_of "${connections_pid:-0}")}
variable ETCD_LISTEN_CLIENT_URLS
! is_adopted || value=$(member_setting ENDPOINT)
for port in $(echo "${value:-:2379}" | tr , '\n' | sed 's/.*://' | sort -u); do
    port=$(printf %04X "$port")
    sed -n "s/^ *[0-9]*: \([0-9A-F]*\):$port \([0-9A-F]*\):[0-9A-F]* 01 .*/\1 \2/p" \
        /proc/net/tcp /proc/net/tcp6 2>/dev/null
done | while read -r here there; do report connection "$here$tab$there"; done
