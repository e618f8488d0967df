"""Build the single-file executable, which contains its own Python.

The file is launcher.sh followed by a ZIP archive, the *payload*. The payload holds the
*tree*: a Python from conda-forge with the etcdops wheel installed in the usual way. On
its first run, the launcher unpacks the tree into a private directory.
"""
