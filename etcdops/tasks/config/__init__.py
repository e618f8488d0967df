"""init and config: they write config.yaml."""
