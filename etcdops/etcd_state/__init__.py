"""What a member holds, and how each request of its log changes that.

This repeats a log on the operator's machine, without an etcd: a real one needs several
times the size of the log in memory, and ends leases while it runs. The rules are those
of etcd's server/etcdserver/apply. tests/lab/test_state.py compares them with real
releases.
"""
