# Reads a member's write-ahead log, in the format of etcdops/formats/etcd_files/wal_entries.py, and skips the values. Prints a line for
# each client, member that took its requests, and folder of keys: how many writes there were, and their bytes.
#   first   the first entry that counts   wanted   how the keys begin, in hexadecimal   total   the size of the files
# It also says which entry is missing, if a member has got a snapshot of the data instead.
# NUL ends a line here, because the rest of the newest file is full of it.
BEGIN {
    RS = nul = sprintf("%c", 0)
    for (number = 0; number < 256; number++) {
        character = sprintf("%c", number)
        code[character] = number
        hexadecimal[character] = sprintf("%02x", number)
        from_hexadecimal[sprintf("%02x", number)] = character
    }
    for (number = 1; number < length(wanted); number += 2) prefix = prefix from_hexadecimal[substr(wanted, number, 2)]
    PUT = 4; DELETE = 5; TXN = 6; HEADER = 100
    next_entry = first
    while ((size = frame()) > 0) {
        read_record(position + size)
        if (position - reported >= 2 ^ 20) report_progress()
    }
    exit
}
function report_progress() {
    printf "progress\t%.0f\t%.0f\n", reported = position, total
    fflush()
}
# The next bytes of the WAL. $position counts them.
function fill() {
    if ((getline line) <= 0) exit
    line = line nul
    at = 1
    left = length(line)
}
function byte() {
    while (!left) fill()
    left--
    position++
    return code[substr(line, at++, 1)]
}
function take(count, text) {
    position += count
    while (count > left) {
        text = text substr(line, at)
        count -= left
        fill()
    }
    text = text substr(line, at, count)
    at += count
    left -= count
    return text
}
function skip(count) {
    position += count
    while (count > left) {
        count -= left
        fill()
    }
    at += count
    left -= count
}
function varint(value, factor, digit) {
    for (factor = 1; (digit = byte()) > 127; factor *= 128) value += (digit - 128) * factor
    return value + digit * factor
}
function frame(value, factor, number, last) { # the size of the next record; sets $padding
    for (factor = 1; number < 7; number++) {
        value += byte() * factor
        factor *= 256
    }
    last = byte()
    padding = last > 127 ? last % 8 : 0
    return value
}
function read_record(end, type) {
    byte(); type = varint() # 08 TYPE 10 CHECKSUM 1a SIZE CONTENT
    byte(); varint()
    if (position < end) {
        byte(); varint()
        if (type == 2) read_entry(end)
        if (type == 3) read_state(end)
    }
    skip(end + padding - position)
}
function read_state(end, field) {
    while (position < end) {
        field = varint()
        if (field != 24) varint()
        else for (field = varint(); next_entry <= field; next_entry++) add(next_entry)
    }
}
function read_entry(end, field, value, index_, later, changes_members) {
    while (position < end) {
        field = varint(); value = varint()
        if (field == 8) changes_members = value
        if (field == 24) {
            index_ = value
            for (later = index_; later <= last_entry; later++) delete row[later] # a new leader has replaced them
            if (first > 1 && index_ > first && index_ > last_entry + 1) printf "missing\t%d\n", last_entry + 1
            last_entry = index_
        }
        if (field == 34) {
            if (index_ < first || changes_members) skip(value)
            else read_data(index_, value, position + value)
        }
    }
}
function read_data(index_, bytes, end, field, value, client, member) {
    found = 0
    while (position < end) {
        field = varint(); value = varint()
        if (field == 8) member = value
        if (field % 8 != 2) continue
        field = int(field / 8)
        if (field == 2) { # a request of the old API, about members
            skip(end - position)
            return
        }
        if (field == HEADER) {
            value += position
            while (position < value) {
                field = varint()
                if (field == 8) member = varint()
                else if (field == 18) client = take(varint())
                else varint()
            }
        } else if (field >= PUT && field <= TXN) read_request(field, position + value)
        else skip(value)
    }
    if (!found) return
    row[index_] = client SUBSEP int(member / 2 ^ 48) SUBSEP folder
    sizes[index_] = bytes
}
function read_request(kind, end, field, value, key, range_end) {
    while (position < end) {
        field = varint(); value = varint()
        if (field % 8 != 2) continue
        if (kind == TXN && field > 10) read_operation(position + value) # 10 is a condition
        else if (kind != TXN && field == 10) key = take(value)
        else if (kind == DELETE && field == 18) range_end = take(value)
        else skip(value)
    }
    if (key < prefix && (range_end == nul || prefix < range_end)) key = prefix # it deletes these keys, too
    if (kind != TXN) see_key(key)
}
function read_operation(end, field, value) { # in a transaction: 1 reads, the others are PUT, DELETE and TXN less 2
    while (position < end) {
        field = int(varint() / 8); value = varint()
        if (field == 1) skip(value)
        else read_request(field + 2, position + value)
    }
}
function see_key(key, end, slash, count) { # the first one counts; its folder has at most three slashes after the prefix
    if (found || substr(key, 1, length(prefix)) != prefix) return
    found = 1
    end = length(prefix)
    while (count++ < 3 && (slash = index(substr(key, end + 1), "/"))) end += slash
    folder = substr(key, 1, end)
}
function add(entry, which) {
    if (!(entry in row)) return
    which = row[entry]
    if (!(which in writes) && ++folders > 5000) sub(SUBSEP "[^" SUBSEP "]*$", SUBSEP prefix, which)
    writes[which]++
    bytes_of[which] += sizes[entry]
    delete row[entry]
    delete sizes[entry]
}
function as_hexadecimal(text, number, said) {
    for (number = 1; number <= length(text); number++) said = said hexadecimal[substr(text, number, 1)]
    return said
}
END {
    for (; next_entry <= last_entry; next_entry++) add(next_entry) # the WAL says late what is committed
    for (which in writes) {
        split(which, part, SUBSEP)
        printf "written\t%s\t%s\t%s\t%d\t%d\n", as_hexadecimal(part[1]), part[2], as_hexadecimal(part[3]), writes[which], bytes_of[which]
    }
}
