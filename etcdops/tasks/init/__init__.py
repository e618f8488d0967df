"""The ``init`` task, which creates a project directory.

The project directory holds a cluster's config.yaml and pki/. There are three ways to
create one: from a template (``new_config``), from the copy in the cluster's backup
store (``fetch``, for --from), or for a new cluster that will be a copy of an existing
one (``copy_config``, for --of-cluster).
"""
