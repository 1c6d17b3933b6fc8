package legacy

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"os"
	"slices"
	"sort"
	"sync/atomic"
	"syscall"

	"github.com/dgraph-io/badger/v4/fb"
	"github.com/dgraph-io/badger/v4/pb"
	"google.golang.org/protobuf/proto"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// item is one version of a key.
type item struct {
	key, value []byte
	version    uint64
	flags      byte
}

const (
	flagDeleted = 0x01
	flagPointer = 0x02 // the value is in a value log
	flagCommit  = 0x80 // it ends a transaction

	versionBytes = 8 // behind each key on the disk, inverted
)

func newItem(key, value []byte, flags byte) item {
	n := len(key) - versionBytes
	return item{key: key[:n:n], value: value, version: ^binary.BigEndian.Uint64(key[n:]), flags: flags}
}

// byKey puts the newest version of a key first.
func byKey(a, b item) int {
	return cmp.Or(bytes.Compare(a.key, b.key), cmp.Compare(b.version, a.version))
}

// table is a file of sorted items. Any goroutine may read it. Badger calls its pages blocks.
//
//	page ... page │ index │ its length │ its checksum │ length of that
//	 └ items │ their offsets │ their number │ checksum │ length of that
type table struct {
	path        string
	number      uint64
	size        int64
	first, last []byte   // keys
	offsets     []uint32 // of each page, and of the end
	marks       []mark
	recent      atomic.Pointer[page] // that was read last
}

// mark is the first key of a page.
type mark struct {
	key  []byte
	page int
}

// markBytes of rows have one mark. All keys would take a sixtieth of the store in memory.
const markBytes = 32 << 10

// page is never empty, and never changes.
type page struct {
	number int
	items  []item
}

var errChanged = errors.New("its bytes have changed")

// readError names the file of an error. Some causes, such as too many open files, prove no damage.
func readError(path string, cause error) error {
	for _, proof := range []error{errChanged, io.EOF, fs.ErrNotExist, syscall.EIO} {
		if errors.Is(cause, proof) {
			return fmt.Errorf("%s: %w: %s", path, store.ErrDamaged, cause.Error()) // it must not pass for io.EOF
		}
	}
	return fmt.Errorf("%s: %w", path, cause)
}

// readAt keeps no descriptor: a store has thousands of tables.
func readAt(path string, offset, n int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	b := make([]byte, n)
	_, err = f.ReadAt(b, offset)
	return b, err
}

func openTable(dir string, number uint64) (*table, error) {
	t := &table{path: numbered(dir, number, tableSuffix), number: number}
	index, err := t.readIndex()
	if err != nil {
		return nil, readError(t.path, err)
	}
	var at fb.BlockOffset
	var due uint32
	for i := range index.OffsetsLength() {
		index.Offsets(&at, i)
		t.offsets = append(t.offsets, at.Offset())
		if key := newItem(at.KeyBytes(), nil, 0).key; i == 0 || at.Offset() >= due || key[0] != keyBlock && key[0] != keyValues {
			t.marks, due = append(t.marks, mark{bytes.Clone(key), i}), at.Offset()+markBytes
		}
	}
	t.offsets = append(t.offsets, at.Offset()+at.Len())
	last, err := t.page(t.pages() - 1)
	if err != nil {
		return nil, err
	}
	t.first, t.last = t.marks[0].key, bytes.Clone(last.items[len(last.items)-1].key)
	return t, nil
}

func (t *table) readIndex() (*fb.TableIndex, error) {
	const tailBytes = 64 // no less than what stands behind an index
	info, err := os.Stat(t.path)
	if err != nil {
		return nil, err
	}
	t.size = info.Size()
	start := max(0, t.size-tailBytes)
	tail, err := readAt(t.path, start, t.size-start)
	if err != nil {
		return nil, err
	}
	tail, sum := cutChecksum(tail)
	tail, length := cutNumber(tail)
	if start += int64(len(tail)) - length; length == 0 || start < 0 { // zeros have a checksum of zero
		return nil, errChanged
	}
	index, err := readAt(t.path, start, length)
	if err != nil || checksum(index) != sum {
		return nil, cmp.Or(err, errChanged)
	}
	return fb.GetRootAsTableIndex(index, 0), nil
}

// cutNumber takes four bytes from the end of b; zero if there are none.
func cutNumber(b []byte) (rest []byte, n int64) {
	if len(b) < 4 {
		return nil, 0
	}
	return b[:len(b)-4], int64(binary.BigEndian.Uint32(b[len(b)-4:]))
}

// cutChecksum takes a checksum from the end of b. Nothing is left if there is none.
func cutChecksum(b []byte) (rest []byte, sum uint32) {
	b, n := cutNumber(b)
	var c pb.Checksum
	if n > int64(len(b)) || proto.Unmarshal(b[len(b)-int(n):], &c) != nil {
		return nil, 0
	}
	return b[:len(b)-int(n)], uint32(c.Sum)
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func checksum(b []byte) uint32 { return crc32.Checksum(b, castagnoli) }

func (t *table) pages() int { return len(t.offsets) - 1 }

func (t *table) page(n int) (*page, error) {
	if p := t.recent.Load(); p != nil && p.number == n {
		return p, nil
	}
	raw, err := readAt(t.path, int64(t.offsets[n]), int64(t.offsets[n+1]-t.offsets[n]))
	p := &page{number: n}
	if content, sum := cutChecksum(raw); err == nil && checksum(content) == sum {
		p.items = parsePage(content)
	}
	if len(p.items) == 0 {
		return nil, readError(t.path, fmt.Errorf("page at %d: %w", t.offsets[n], cmp.Or(err, errChanged)))
	}
	t.recent.Store(p)
	return p, nil
}

// parsePage is nil for what is no page. Each key is written as it differs from the first.
func parsePage(src []byte) []item {
	src, n := cutNumber(src)
	if 4*n > int64(len(src)) {
		return nil
	}
	end := len(src) - 4*int(n)
	offsets, all := unpack.From(src[end:]), unpack.From(src[:end])
	items, from := make([]item, n), offsets.Uint32()
	var base []byte
	for i := range items {
		to := cmp.Or(offsets.Uint32(), uint32(end))
		r := unpack.From(all.Bytes(uint64(to - from)))
		lengths := r.Uint32()
		shared, own := int(lengths&0xffff), r.Bytes(uint64(lengths>>16))
		flags, _, _ := r.Byte(), r.Byte(), r.Uvarint() // the user's byte and the expiry were never used
		if r.Err() != nil || shared > len(base) || shared+len(own) <= versionBytes {
			return nil
		}
		if items[i], from = newItem(slices.Concat(base[:shared], own), r.Rest(), flags), to; i == 0 {
			base = own
		}
	}
	return items
}

// find is the last page that begins below a key, or the first.
func (t *table) find(key []byte) (*page, error) {
	if p := t.recent.Load(); p != nil && below(p.items[0].key, key) && !below(p.items[len(p.items)-1].key, key) {
		return p, nil
	}
	i := sort.Search(len(t.marks), func(i int) bool { return !below(t.marks[i].key, key) })
	lo, hi := t.marks[max(0, i-1)].page, t.pages()
	if i < len(t.marks) {
		hi = t.marks[i].page
	}
	for hi-lo > 1 {
		switch p, err := t.page((lo + hi) / 2); {
		case err != nil:
			return nil, err
		case below(p.items[0].key, key):
			lo = p.number
		default:
			hi = p.number
		}
	}
	return t.page(lo)
}

func below(a, b []byte) bool { return bytes.Compare(a, b) < 0 }
