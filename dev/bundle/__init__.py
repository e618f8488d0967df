"""Build the single-file executable, which contains its own Python.

The file is launcher.sh followed by a ZIP archive, the *payload*. The payload holds the
*tree*: a Python from conda-forge with the etcdops wheel installed in the usual way. On
its first run, the launcher unpacks the tree into a private directory.

Unlike a frozen executable, it unpacks only once, sets no LD_LIBRARY_PATH that would
affect ssh, and can run pytest for ``verify``.
"""
