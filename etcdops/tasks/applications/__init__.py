"""The applications that etcdops knows: Patroni and Kubernetes.

Nobody runs etcd for its own sake, so a task is done when they work again. base.py has
the three questions that each of them answers, and watch.py asks them for every plan.
"""
