# Reports the certificates and CAs that the member on this host uses, without any keys.
# Each is a text of the kind "in_use", named ROLE:PATH with the path that etcd sees.
# For an adopted member, it also reports adopted.conf. member.sh comes before this.
# shellcheck disable=SC2154 # common.sh and member.sh set the variables

# ROLE PATH. Uses only builtins, because every status runs it for five files.
report_certificates() {
    [ -f "$member_root$2" ] || return 0
    is_certificate=
    while IFS= read -r pem_line || [ -n "$pem_line" ]; do
        case $pem_line in *'BEGIN CERT'*) is_certificate=yes ;; esac
        [ -z "$is_certificate" ] || report "line${tab}in_use$tab$1:$2" "$pem_line"
        case $pem_line in *'END CERT'* | *'PRIVATE KEY'*) is_certificate= ;; esac
    done <"$member_root$2"
}

find_member
if is_adopted; then
    report_files "key=record${tab}adopted" "$member_record"
    report_certificates server "$(member_setting CERTIFICATE)"
    report_certificates peer "$(member_setting PEER_CERTIFICATE)"
    report_certificates ca "$(member_setting TRUSTED_CA)"
    report_certificates peer-ca "$(member_setting PEER_TRUSTED_CA)"
else
    for pem_role in server peer client ca peer-ca; do
        report_certificates "$pem_role" "/etc/etcd/ssl/$pem_role.pem"
    done
fi
