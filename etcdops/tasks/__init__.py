"""The task implementations, in one package per subject.

``etcdops.cli.tasks`` defines each task's flags and help text and calls into these
packages. The lower layers, such as ``recovery`` and ``remote``, contain no tasks.
"""
