# Tells notify.url how a scheduled backup goes, and notify.command that it failed.  The lines above have the values of
# config.yaml: $start, $success and $fail are URLs, and $command is for a shell.  Each may be empty.
#   $1 start, success or fail; $2 the text, which a failure takes from the journal
set -u
event=$1 text=${2:-}
case $event in
start) url=$start ;;
success) url=$success ;;
fail)
    url=$fail unit=etcdops-backup.service
    journalctl --sync
    began=$(systemctl show --property=InactiveExitTimestamp --value $unit)
    text="A scheduled backup of the etcd cluster $ETCDOPS_CLUSTER failed on $(uname -n):
$(journalctl --quiet --output=cat --lines=20 --unit=$unit --since="$began" | tail -c 9000)"
    ;;
esac
# The URL is often a secret, so it is no argument, which ps would show.
if [ -z "$url" ]; then
    :
elif command -v curl >/dev/null; then
    printf 'url = "%s"\n' "$url" |
        timeout 10 curl --config - --silent --show-error --fail --location --output /dev/null --data-raw "$text"
else
    printf '%s\n' "$url" | timeout 10 wget --quiet --tries=1 --output-document=/dev/null --post-data="$text" --input-file=-
fi || echo "notify.url was not reached: exit code $?"
[ "$event" != fail ] || [ -z "$command" ] || printf '%s\n' "$text" | timeout 20 sh -c "$command"
