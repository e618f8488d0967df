# report_firewall reports the rules of firewalld or ufw, for remote/firewall/. It only
# reads. reach.sh comes before this.
#   ADDRESSES  those of the member on this host, which may be DNS names
# shellcheck disable=SC2154 # common.sh sets tab

report_firewall() {
    if has_firewalld; then
        report_firewalld || report firewall_unread yes
    elif has_ufw; then
        report_ufw
    else
        return 0
    fi
    report_interfaces
}
# KIND NAME: standard input
report_text() { report "$1$tab$2" "$(base64 -w0)"; }

has_firewalld() { # sets firewalld_unit
    command -v firewall-cmd >/dev/null || return 1
    firewalld_unit=$(systemctl show firewalld --property=ActiveState,UnitFileState)
    case $firewalld_unit in
    *UnitFileState=enabled*) report firewalld_at_boot yes ;;
    *ActiveState=active*) ;;
    *) return 1 ;;
    esac
}
report_firewalld() {
    default_zone=$(sed -n 's/^DefaultZone=//p' /etc/firewalld/firewalld.conf)
    report default_zone "${default_zone:=public}"
    case $firewalld_unit in
    *ActiveState=active*)
        zones=$(zones_by_dbus 2>/dev/null) || zones=$(
            list_zones running firewall-cmd &&
                list_zones permanent firewall-cmd --permanent
        )
        ;;
    *) zones=$(list_zones permanent firewall-offline-cmd) ;;
    esac || return
    printf '%s\n' "$zones"
    grep -sHo -e '<port [^>]*>' -e '<include [^>]*>' \
        /usr/lib/firewalld/services/*.xml /etc/firewalld/services/*.xml |
        report_text firewalld services
    if grep -qs 'egress-zone name="HOST"' /etc/firewalld/policies/*.xml ||
        grep -qs 'INPUT.*ACCEPT' /etc/firewalld/direct.xml; then
        report firewalld_policies yes
    fi
}
list_zones() { # CONFIGURATION COMMAND...
    configuration=$1
    shift
    listing=$("$@" --list-all-zones) || return
    printf '%s\n' "$listing" | report_text firewalld "$configuration"
}
# firewall-cmd takes half a second to start, and busctl a few milliseconds. This fails
# before systemd 240 and firewalld 0.9, and while a new zone waits for a reload.
zones_by_dbus() {
    firewalld=/org/fedoraproject/FirewallD1
    active=$(call_firewalld $firewalld zone getActiveZones) || return
    for zone in $(zones_in_use "$active" | sort -u); do
        settings=$(call_firewalld $firewalld zone getZoneSettings2 s "$zone") || return
        report "running_zone$tab$zone" "$settings"
        object=$(call_firewalld $firewalld/config config getZoneByName s "$zone") ||
            return
        object=${object%\"*} # it was {"type":"o","data":["PATH"]}
        settings=$(call_firewalld "${object##*\"}" config.zone getSettings2) || return
        report "permanent_zone$tab$zone" "$settings"
    done
}
zones_in_use() { # ACTIVE: these, the default zone, and those that somebody has changed
    printf '%s\n' "$1" | grep -o '"[^"]*":{' | cut -d '"' -f 2
    printf '%s\n' "$default_zone"
    find /etc/firewalld/zones/ -name '*.xml' -printf '%P\n' | sed 's/\.xml$//'
}
call_firewalld() { # OBJECT INTERFACE METHOD [SIGNATURE ARGUMENT]
    service=org.fedoraproject.FirewallD1 object=$1 interface=$2
    shift 2
    busctl --auto-start=no --json=short call \
        $service "$object" "$service.$interface" "$@"
}

has_ufw() {
    command -v ufw >/dev/null && grep -qsi '^ENABLED=.\?yes' /etc/ufw/ufw.conf
}
report_ufw() {
    {
        grep -sh -e '^DEFAULT_INPUT_POLICY=' -e '^IPV6=' /etc/default/ufw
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
