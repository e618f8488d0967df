# Sends and receives files in blocks: a line "gzip SIZE" or "plain SIZE", and the bytes.
# A host first says how many bytes it expects to send in all: "total SIZE".
# A block is packed only if a sample of it shrinks to half. On data that does not, such
# as encrypted Secrets, gzip is slower than a fast link.
# etcdops/remote/ssh/compression.py is the other end.
block_size=$((16 << 20))
sample_size=$((128 << 10))
gently='' # what goes before each program that reads or packs
known_blocks=''

part_of() { # FILE OFFSET SIZE
    $gently dd if="$1" bs=128K iflag=skip_bytes,count_bytes skip="$2" count="$3" \
        status=none
}

is_worth_packing() { # FILE OFFSET SIZE
    sample=$(($3 < sample_size ? $3 : sample_size))
    packed=$(part_of "$1" $(($2 + ($3 - sample) / 2)) $sample | gzip -1 | wc -c)
    [ "$packed" -gt 0 ] && [ "$packed" -lt $((sample / 2)) ] # 0: there is no gzip
} 2>/dev/null

# DIGESTS: 'NUMBER:DIGEST ...' of the 4 MiB blocks that the other end has. Such a block
# is sent as the line "same SIZE".
omit_blocks() { known_blocks=$1 block_size=$((4 << 20)); }

is_known() { # FILE OFFSET SIZE
    [ -n "$known_blocks" ] && [ $(($2 % block_size)) = 0 ] || return 1
    case " $known_blocks " in
    *" $(($2 / block_size)):$(part_of "$@" | digest | cut -c1-16) "*) ;;
    *) return 1 ;;
    esac
}

pack_block() { # FILE OFFSET SIZE
    if is_known "$@"; then
        echo "same $3"
    elif is_worth_packing "$@"; then
        echo "gzip $3" && part_of "$@" | $gently gzip -1
    else
        echo "plain $3" && part_of "$@"
    fi
}

# An empty block, so that the other end goes on waiting.
sign_of_life() { echo 'plain 0'; }

announce() { echo "total $1"; } # SIZE

pack() { # FILE...: sends them as one
    total=0
    for bytes in $(stat -L -c %s -- "$@" 2>/dev/null); do
        total=$((total + bytes))
    done
    announce $total
    for whole; do
        # It stays open, because etcd may delete it meanwhile.
        pack_open_file 0 5<"$whole" || return
    done
}

pack_open_file() { # OFFSET: where to begin
    offset=$1
    rest=$(stat -L -c %s /dev/fd/5) || return
    rest=$((rest - offset))
    while [ "$rest" -gt 0 ]; do
        step=$((rest < block_size ? rest : block_size))
        pack_block /dev/fd/5 "$offset" $step || return
        offset=$((offset + step)) rest=$((rest - step))
    done
}

# As `pack`, so that clients of etcd do not feel it. Linux shares the processors among
# sessions first (autogroup), and `nice` counts only within one of them.
pack_gently() {
    { echo 10 >/proc/self/autogroup; } 2>/dev/null
    gently='nice -n 19 ionice -c 3'
    pack "$@"
}

# Prints the file that comes on standard input, and reads nothing after it.
unpack() {
    while read -r form length; do
        case $form in
        gzip) next_bytes "$length" | gzip -d || return ;;
        plain) next_bytes "$length" || return ;;
        end) return 0 ;;
        *) break ;;
        esac
    done
    return 1
}

next_bytes() { dd bs=128K iflag=fullblock,count_bytes count="$1" status=none; }
