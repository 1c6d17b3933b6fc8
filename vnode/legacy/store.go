package legacy

import (
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// KeyOrigin is the record of a new store that says which old one it goes on from.
const KeyOrigin = 'o'

// Config says how blocks are read.
type Config struct {
	Cluster id.Cluster                       // the origin of local ones
	Head    func(start []byte) (Head, error) // needs no values
}

// Head is what the first bytes of a block say.
type Head struct {
	Last             int64
	Rows             int
	Stamped, Partial bool
}

// Store is an old store. Any goroutine may read it; one moves it.
type Store struct {
	cfg     Config
	tree    *tree
	classes map[store.Series]byte // see keySpan
	damage  atomic.Pointer[string]

	mu struct {
		sync.Mutex
		progress
		before []byte // next of the step before
		views  map[*view]struct{}
	}
}

// Open opens the old store in a directory; nil if there is none. It needs no room.
func Open(dir string, cfg Config) (*Store, error) {
	p, err := readProgress(dir)
	if err != nil {
		return nil, err
	}
	if _, err := os.Stat(filepath.Join(dir, manifestName)); errors.Is(err, fs.ErrNotExist) && p.next == nil {
		return nil, checkAbsent(dir)
	}
	s := &Store{cfg: cfg, tree: &tree{dir: dir}, classes: map[store.Series]byte{}}
	if !p.done() {
		if s.tree, err = openTree(dir, p.spent); err != nil {
			return nil, err
		}
	}
	s.mu.progress, s.mu.views = p, map[*view]struct{}{}
	return s, s.tree.walk([]byte{keySpan}, []byte{keySpan + 1}, func(key, _ []byte) error {
		r := unpack.From(key[1:])
		of := store.Series(readNumber(&r))
		s.classes[of] = r.Byte() // the largest comes last
		return r.End()
	})
}

func (s *Store) progress() progress {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.progress
}

// Precedes reports whether the records of a new store go on from this one as it is now. They
// don't if an older program has run here since.
func (s *Store) Precedes(records store.Records) bool {
	origin := records.Get([]byte{KeyOrigin})
	return origin != nil && (s.progress().done() || string(origin) == string(s.tree.fingerprint))
}

// Whole is the index up to which the store lacks nothing. Of later entries it may have any. It began as
// a copy of start, and the log has the entries behind checkpointed: together they must be all.
func (s *Store) Whole(start, checkpointed id.Index) (id.Index, error) {
	if s.progress().next != nil {
		return 0, fmt.Errorf("%w: the old store was partly moved, and does not match the new one", store.ErrDamaged)
	}
	at := map[byte]id.Index{}
	for _, key := range []byte{keyApplied, keyBarrier, keyCheckpoint} {
		value, err := s.tree.get([]byte{key})
		if err != nil {
			return 0, err
		}
		r := unpack.From(value)
		at[key] = id.Index(readNumber(&r))
	}
	if reach := max(at[keyApplied], start, 1); reach < checkpointed { // entry 1 is the initial record
		return 0, fmt.Errorf("%w: the old store reaches entry %d and was durable up to %d: the replica must be replaced", store.ErrDamaged, reach, checkpointed)
	}
	return max(at[keyBarrier], at[keyCheckpoint], start, checkpointed), nil
}

// Records calls set for each record that a new store begins with.
func (s *Store) Records(set func(key, value []byte)) error {
	take := func(key, value []byte) error {
		if key[0] != keyBarrier && key[0] != keyCheckpoint && key[0] != keySpan {
			set(key, value)
		}
		return nil
	}
	defer set([]byte{KeyOrigin}, s.tree.fingerprint)
	return errors.Join(s.tree.walk([]byte{keyValues + 1}, []byte{keyBlock}, take), s.tree.walk([]byte{keyBlock + 1}, []byte{keyEnd}, take))
}

func (s *Store) parse(key, value []byte) (stored, error) {
	b, err := parseStored(key, value, s.cfg.Cluster)
	if err != nil {
		return b, err
	}
	h, err := s.cfg.Head(b.Data)
	b.Last, b.Rows = h.Last, h.Rows
	return b, err
}

// view is the blocks that were not yet moved at one moment.
type view struct {
	of   *Store
	next []byte // as in progress
}

// View is what store.Config.Legacy asks for.
func (s *Store) View() store.Legacy {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.done() {
		return nil
	}
	v := &view{of: s, next: s.mu.next}
	s.mu.views[v] = struct{}{}
	return v
}

// Close implements store.Legacy.
func (v *view) Close() {
	v.of.mu.Lock()
	defer v.of.mu.Unlock()
	delete(v.of.mu.views, v)
}

// Blocks implements store.Legacy.
func (v *view) Blocks(of store.Series, span store.Span) func() (*store.Block, error) {
	return v.blocks(of, v.starts(of, span), span.From)
}

// starts is where blocks may begin that have rows in a span.
func (v *view) starts(of store.Series, span store.Span) store.Span {
	if class := v.of.classes[of]; class < 63 && span.From >= math.MinInt64+1<<class {
		return store.Span{From: span.From - 1<<class, To: span.To}
	}
	return store.Span{From: math.MinInt64, To: span.To}
}

// blocks gives those that begin in a span and reach a timestamp.
func (v *view) blocks(of store.Series, starts store.Span, reach int64) func() (*store.Block, error) {
	scan := v.of.tree.scan(later(timeKey(of, starts.From), v.next), timeKey(of, starts.To))
	return func() (*store.Block, error) {
		for {
			key, value, err := scan.next()
			if key == nil {
				return nil, v.of.noted(err)
			}
			if b, err := v.of.parse(key, value); err != nil {
				return nil, err
			} else if b.Last >= reach && !below(b.home, v.next) {
				return v.lazy(b), nil
			}
		}
	}
}

func later(a, b []byte) []byte {
	if below(a, b) {
		return b
	}
	return a
}

// lazy leaves values that lie apart where they are, until somebody asks.
func (v *view) lazy(s stored) *store.Block {
	b := s.Block
	if len(b.Data) < b.Size {
		b.Data, b.Fetch = nil, func() ([]byte, error) {
			values, err := v.of.tree.get(s.home)
			if err == nil {
				values, err = s.joined(values)
			}
			return values, v.of.noted(err)
		}
	}
	return &b
}

// Latest implements store.Legacy. A scan can't go backwards, so it bisects time.
func (v *view) Latest(of store.Series, span store.Span) (first int64, ok bool, err error) {
	const stride = 32 // blocks that cost about as much as another scan
	first = math.MinInt64
	left := v.starts(of, span) // where a later one may begin
	for from := left.From; left.From < left.To; from = left.From + int64(uint64(left.To-left.From)/2) {
		next := v.blocks(of, store.Span{From: from, To: left.To}, span.From)
		for range stride {
			b, err := next()
			if err != nil {
				return 0, false, err
			}
			if b == nil {
				left.To = from
				break
			}
			first, ok, left.From = b.First, true, b.First+1
		}
	}
	return first, ok, nil
}
