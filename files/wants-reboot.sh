# What has been installed since the last boot, and works only after the next one. Debian and Ubuntu keep a list.
if [ -e /run/reboot-required ]; then
    updates=$(sort -u /run/reboot-required.pkgs 2>/dev/null | head -n 3 | tr '\n' ' ')
    report wants_reboot "${updates:-an update}"
else
    kernel=$(find /boot -maxdepth 1 -name 'vmlinu?-*' ! -name "*-$(uname -r)" \
        -cnewer /run/systemd/journal/socket 2>/dev/null | head -n 1)
    report wants_reboot "${kernel##*/}"
fi
