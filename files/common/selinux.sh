# FOLDER: like make_folder, but new folders get the labels that SELinux's policy names
# for them. Otherwise /data, and all in it, may inherit the label of /.
make_labelled_folder() {
    if [ -e /sys/fs/selinux/enforce ]; then
        # not every mkdir knows -Z; make_folder reports any other error
        (umask 022 && mkdir -pZ -- "$1") 2>/dev/null || :
    fi
    make_folder "$1"
}
