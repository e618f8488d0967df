"""Check a cluster, or hosts for one, as an expert would: doctor, check and verify."""
