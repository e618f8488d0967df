"""Read and write keys: in the cluster, in a snapshot, or as they were earlier."""
