"""Certificate authorities, certificates, and the directory that holds them.

By default a cluster has two CAs. The client CA issues server and client certificates,
and the peer CA issues the certificates that members use with each other. A *leaf* is
any certificate that is not a CA. Each certificate and its key are stored in ``pki.dir``
under a common *stem*, such as ``members/etcd01/peer``.

Start with ``layout`` for the files, ``ca`` for issuing and checking certificates, and
``keystore`` for deciding which ones to create or renew.
"""
