"""The tools of all tasks that change a cluster: the health gate, the rolling restart,
and the changes on the hosts."""
