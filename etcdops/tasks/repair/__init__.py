"""Plan the repair of an unhealthy cluster, without any I/O.

status, health and doctor print the plan. It is derived in these stages:

1. A ``Situation`` is all that ``status/collect.py`` has read from the hosts, the store
   and the project directory.
2. Each unhealthy member gets a ``Cause``, from ``why_down.py`` and ``why_unhealthy.py``
   in ``formats/etcd/`` or from ``status/other_causes.py``. A cause describes one
   member, and never chooses between starting, replacing and restoring it.
3. ``status/verdict.py`` reduces the situation to a ``ClusterState``, the planner's only
   input (cluster_state.py). Its base class decides whether the quorum can return
   (membership.py), which is also the rule by which recover refuses.
4. A ``Scenario`` adds an assumption that cannot be checked, such as that a host is
   permanently lost (route.py).
5. Each scenario gives a ``Route``: its steps in order (steps.py), and the writes that
   they may lose.
6. The ``RepairPlan`` has the problems, and a route for each scenario that changes the
   repair (plan.py).
"""
