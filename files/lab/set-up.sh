#!/bin/sh
# Sets up the accounts, sshd and systemd in the image of the Containerfile.
set -eu

for account in ops opspw nosudo; do
    useradd --create-home --shell /bin/bash "$account"
done
echo 'opspw:lab-sudo' | chpasswd
printf '%s\n' 'ops ALL=(ALL) NOPASSWD: ALL' 'opspw ALL=(ALL) ALL' >/etc/sudoers.d/lab
chmod 0440 /etc/sudoers.d/lab
for home in /root /home/*; do
    mkdir -p "$home/.ssh"
    : >"$home/.ssh/authorized_keys"
    chown -R --reference="$home" "$home/.ssh"
done

# Every user of this machine can reach the port, and the password above is public.
cat >/etc/ssh/sshd_config.d/lab.conf <<END
HostKey /etc/ssh/ssh_host_ed25519_key
PasswordAuthentication no
END

cd /etc/systemd/system
mkdir -p ssh.service.d systemd-reboot.service.d
# Without this, sshd answers before logins are allowed (pam_nologin).
cat >ssh.service.d/lab.conf <<END
[Unit]
After=systemd-user-sessions.service
END
# A reboot and a shutdown both end the container with 0. With another exit code for a
# reboot, --restart=on-failure starts the host again, and one that was shut down stays
# off.
cat >systemd-reboot.service.d/lab.conf <<END
[Unit]
SuccessAction=exit-force
SuccessActionExitStatus=133
END

# These would change the kernel or the terminals of the machine, or only cost time.
systemctl mask getty.target console-getty.service systemd-sysctl.service \
    systemd-binfmt.service proc-sys-fs-binfmt_misc.automount \
    systemd-modules-load.service systemd-pstore.service \
    sys-kernel-config.mount sys-kernel-debug.mount sys-kernel-tracing.mount \
    fstrim.timer dpkg-db-backup.timer e2scrub_all.timer \
    apt-daily.timer apt-daily-upgrade.timer
