"""Access for applications: their certificates, and their users and roles in etcd."""
