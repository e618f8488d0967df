# What has been installed since the last boot, and works only after the next one.
#   ASK_PACKAGES  not empty: also ask the package manager, which may take a second

# The packages after which RHEL and its kin want a reboot, as dnf has them
core_packages='kernel kernel-core kernel-rt kernel-rt-core kernel-uek glibc systemd
    linux-firmware microcode_ctl dbus dbus-broker dbus-daemon'

updated_packages() {
    if command -v needs-restarting >/dev/null; then
        answer=$(timeout 20 needs-restarting -r)
        [ $? = 1 ] || return 0
        printf '%s\n' "$answer" | sed -n 's/^ *\* //p' | grep . || echo 'an update'
    elif command -v rpm >/dev/null; then
        booted=$(sed -n 's/^btime //p' /proc/stat)
        # shellcheck disable=SC2086 # a list of words
        timeout 20 rpm -q --queryformat '%{INSTALLTIME} %{NAME}\n' $core_packages |
            while read -r installed package; do
                if [ "$installed" -gt "$booted" ]; then echo "$package"; fi
            done
    fi
}
new_kernels() {
    find /boot -maxdepth 1 \( -name 'vmlinu?-*' -o -name 'Image-*' \) \
        ! -name "*-$(uname -r)" -cnewer /run/systemd/journal/socket | sed 's|.*/||'
}
waiting_updates() {
    if [ -e /run/reboot-required ]; then # Debian and Ubuntu
        sort -u /run/reboot-required.pkgs | grep . || echo 'an update'
    elif [ -e /run/reboot-needed ]; then # SUSE
        echo 'an update'
    elif [ -n "${ASK_PACKAGES:-}" ]; then
        updated_packages | grep . || new_kernels
    else
        new_kernels
    fi
}
updates=$(waiting_updates 2>/dev/null </dev/null)
[ -z "$updates" ] || report wants_reboot "$(echo "$updates" | head -n 3 | tr '\n' ' ')"
