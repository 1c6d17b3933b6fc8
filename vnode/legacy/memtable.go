package legacy

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"os"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// A program that was not stopped well leaves its newest transactions in the logs of memtables.

// logHeadBytes come before the first item of a log.
const logHeadBytes = 20

// readMemtable reads a log. It is synced first: who was killed has left it in the page cache, and
// from now on others build on it.
func readMemtable(path string) ([]item, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return nil, err
	}
	src, err := os.ReadFile(path)
	return parseLog(src[min(len(src), logHeadBytes):]), err
}

// parseLog is the items of all transactions before the first that is not whole.
func parseLog(src []byte) (items []item) {
	for committed := 0; ; {
		it, rest, ok := cutLogged(src)
		switch src = rest; {
		case !ok, len(items) > committed && items[committed].version != it.version:
			return items[:committed]
		case it.flags&flagCommit != 0:
			committed = len(items)
		default:
			items = append(items, it)
		}
	}
}

// cutLogged reads a copy of the item that src begins with.
func cutLogged(src []byte) (it item, rest []byte, ok bool) {
	r := unpack.From(src)
	flags, _ := r.Byte(), r.Byte()
	keyBytes, valueBytes, _ := r.Uvarint(), r.Uvarint(), r.Uvarint()
	key, value := r.Bytes(keyBytes), r.Bytes(valueBytes)
	content := src[:len(src)-len(r.Rest())]
	if sum := r.Bytes(4); r.Err() != nil || len(key) <= versionBytes || binary.BigEndian.Uint32(sum) != checksum(content) {
		return item{}, nil, false
	}
	return newItem(bytes.Clone(key), bytes.Clone(value), flags), r.Rest(), true
}

// tableOf makes a table of one page, which has no file.
func tableOf(items []item) *table {
	slices.SortFunc(items, byKey)
	t := &table{first: items[0].key, last: items[len(items)-1].key, offsets: []uint32{0, 0}, marks: []mark{{key: items[0].key}}}
	t.recent.Store(&page{items: items})
	return t
}

// readPointed reads a value that was too long for a table.
func readPointed(dir string, pointer []byte) ([]byte, error) {
	r := unpack.From(pointer)
	path, length, offset := numbered(dir, uint64(r.Uint32()), valuesSuffix), r.Uint32(), r.Uint32()
	src, err := readAt(path, int64(offset), int64(length))
	it, _, ok := cutLogged(src)
	if !ok {
		return nil, readError(path, cmp.Or(err, errChanged))
	}
	return it.value, nil
}
