# Tries the ports of the members. reach.sh and firewall.sh come before this.
#   WITH_FIREWALL  if it is not empty, the firewall of this host is read, too
each_port reach
if [ -n "$WITH_FIREWALL" ]; then
    report_names
    report_firewall
fi
