"""config: lists and changes the settings in config.yaml."""
