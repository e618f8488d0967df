"""Read and write the files in a store: a local directory, SFTP or S3.

The *store* holds a cluster's backups and its WAL archive. A *backup* is an etcd
snapshot together with its *manifest*, a JSON file that describes it. store.py defines
the interface, and local.py, sftp.py and s3.py implement it. compressed.py and
encrypted.py wrap any of these. The archive package defines the files of the WAL
archive.
"""
