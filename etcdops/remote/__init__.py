"""Work on the hosts over SSH: connect, look, lock, change, and check the cluster."""
