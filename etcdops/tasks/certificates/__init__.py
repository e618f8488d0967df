"""Tasks that generate, list and rotate certificates, and that turn TLS on or off."""
