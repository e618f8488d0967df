"""Trigger etcd's alarms by filling the quota or corrupting a member's data."""

from tests.support.hosts import NAMES, Hosts

QUOTA = 16 << 20  # bytes
BIG = 200_000  # value size in bytes
CLIENT = """
ssl=/etc/etcd/ssl
export PATH=/usr/local/bin:$PATH ETCDCTL_API=3 ETCDCTL_ENDPOINTS=https://127.0.0.1:2379
export ETCDCTL_CACERT=$ssl/ca.pem ETCDCTL_CERT=$ssl/server.pem ETCDCTL_KEY=$ssl/server-key.pem
"""
# Changes one byte of a value in a member's database.
FLIP = """
systemctl stop etcd && cd /var/lib/etcd/default.etcd/member/snap || exit 1
for at in $(grep -abo the-truth-and db | cut -d: -f1); do
    printf T | dd of=db bs=1 seek=$at conv=notrunc status=none
done
systemctl start etcd
"""
# Without this, a member whose data differs does not start at all.
UNLIKE = {"feature-gates": "InitialCorruptCheck=false"}


def fill(hosts: Hosts, key: str, count: int = 500, size: int = BIG) -> int:
    """Put ``key`` up to ``count`` times, stopping when the quota is full.

    ``$n`` in the key expands to a counter. Returns the number of successful puts.
    """
    script = f"""
head -c {size} /dev/zero | tr '\\0' x >/run/big
n=0
while [ $n -lt {count} ] && etcdctl put "{key}" </run/big >/dev/null 2>&1; do n=$((n + 1)); done
rm /run/big
echo $n
"""
    return int(hosts.sh(NAMES[0], CLIENT + script))
