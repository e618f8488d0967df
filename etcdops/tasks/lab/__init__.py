"""The lab: real Debian hosts on this machine, in containers of systemd-nspawn, Podman
or Docker."""
