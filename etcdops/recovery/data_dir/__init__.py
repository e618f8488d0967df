"""A member's data folder on the control machine, as the source of a replay. Nothing
here needs config.yaml, a store or a host."""
