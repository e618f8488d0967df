# report_firewall reports the rules of firewalld or ufw, for etcdops/firewall/. It only
# reads. reach.sh comes before this.
#   ADDRESSES  those of the member on this host, which may be DNS names
# shellcheck disable=SC2154 # common.sh sets tab

report_firewall() {
    if has_firewalld; then
        report_firewalld || return
    elif has_ufw; then
        report_ufw
    else
        return 0
    fi
    report_interfaces
}
# KIND NAME: standard input
report_text() { report "$1$tab$2" "$(base64 -w0)"; }

has_firewalld() {
    command -v firewall-cmd >/dev/null || return 1
    if systemctl is-enabled --quiet firewalld 2>/dev/null; then
        report firewalld_at_boot yes
    else
        systemctl is-active --quiet firewalld
    fi
}
report_firewalld() {
    if systemctl is-active --quiet firewalld; then
        running=$(firewall-cmd --list-all-zones) || return
        permanent=$(firewall-cmd --permanent --list-all-zones) || return
        printf '%s\n' "$running" | report_text firewalld running
    else
        permanent=$(firewall-offline-cmd --list-all-zones) || return
    fi
    printf '%s\n' "$permanent" | report_text firewalld permanent
    # The rest comes from files, because each firewall-cmd takes half a second.
    report default_zone "$(sed -n 's/^DefaultZone=//p' /etc/firewalld/firewalld.conf)"
    grep -sHo -e '<port [^>]*>' -e '<include [^>]*>' \
        /usr/lib/firewalld/services/*.xml /etc/firewalld/services/*.xml |
        report_text firewalld services
    if grep -qs 'egress-zone name="HOST"' /etc/firewalld/policies/*.xml ||
        grep -qs 'INPUT.*ACCEPT' /etc/firewalld/direct.xml; then
        report firewalld_policies yes
    fi
}

has_ufw() {
    command -v ufw >/dev/null && grep -qsi '^ENABLED=.\?yes' /etc/ufw/ufw.conf
}
report_ufw() {
    {
        grep -sh '^DEFAULT_INPUT_POLICY=' /etc/default/ufw
        grep -sh '^### tuple ###' /etc/ufw/user.rules /etc/ufw/user6.rules
        grep -sh '^-A .*-input ' /etc/ufw/before*.rules /etc/ufw/after*.rules
    } | report_text ufw rules
}

report_interfaces() { # those with ADDRESSES, such as: eth0 10.0.0.11/24
    for address in $ADDRESSES; do addresses_of "$address"; done | sort -u |
        while read -r address; do
            ip -o address show to "$address" scope global 2>/dev/null
        done |
        while read -r _ interface _ address _; do
            report "interface$tab$interface" "$address"
        done
}
