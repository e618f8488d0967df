"""Read and write keys, and pass any other command on to etcdctl."""
