package vnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"

	"github.com/dgraph-io/badger/v4"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// merge replaces neighbouring small blocks of a table by large ones.
func (c *compactor) merge(ctx context.Context, of objectID) (err error) {
	from, reach := c.takeSmall(of)
	t := c.state.catalog.tableOf(of)
	if t == nil || from == math.MaxInt64 {
		return nil
	}
	defer func() {
		if err != nil { // the next merge of this table begins where this one did
			c.putBack(of, from, reach)
		}
	}()
	start := from
	if reach >= from {
		// A large block before the first small one may reach into it. Otherwise
		// there is nothing there but what former merges deleted, which the store
		// passes over one by one.
		start = spanStart(from, t.span.Load())
	}
	txn := c.state.db.NewTransaction(false)
	defer txn.Discard()
	m := merger{
		compactor: c, t: t, schema: t.Schema(), r: newReader(txn, c.state.cfg.Cluster),
		left: math.MaxInt64, reach: math.MinInt64,
	}
	defer m.r.close()
	m.r.want(m.schema, m.schema.liveColumns())
	m.r.start(t, Range{From: math.MinInt64, To: math.MaxInt64}, start)
	for {
		if err := cmp.Or(ctx.Err(), m.r.advance()); err != nil {
			return err
		}
		next := m.r.ahead
		if next == nil {
			break
		}
		// With its stamp a row may be too long for a block: the longest stay alone.
		if next.head.rows == 1 && next.head.size > roughBlockBytes || !next.head.small() && next.head.last < from {
			m.r.release(next)
			continue
		}
		if err := m.take(next); err != nil {
			return err
		}
	}
	m.left = math.MaxInt64 // what comes before the last group stays as it is
	if err := m.finish(); err != nil {
		return err
	}
	c.putBack(of, m.left, m.reach)
	return nil
}

// merger carries one pass over a table: it collects a group of blocks that
// follow each other, and replaces it when the next block does not belong to it.
type merger struct {
	compactor *compactor
	t         *Table
	schema    *Schema
	r         *reader
	enc       encoder

	group []*cursor
	rows  int
	bytes int
	last  int64 // the latest timestamp of the group
	left  int64 // where the first small block starts that a group has left
	reach int64 // where the last large block ends that was written
}

// take adds the next block to the group, or finishes the group first. Small
// blocks belong together; a large one belongs to those that it overlaps.
func (m *merger) take(c *cursor) error {
	small := c.head.small()
	overlaps := len(m.group) > 0 && c.head.first <= m.last
	full := m.rows+c.head.rows > mergeRows || m.bytes+c.head.size > mergeBytes ||
		len(m.group) > 0 && c.head.first-m.group[0].head.first > m.compactor.state.cfg.maxSpan()
	if full || !small && !overlaps {
		if err := m.finish(); err != nil {
			return err
		}
	}
	if len(m.group) == 1 && !m.group[0].head.small() && !overlaps {
		m.clear() // a large block that nothing overlaps
	}
	m.group = append(m.group, c)
	m.rows += c.head.rows
	m.bytes += c.head.size
	if len(m.group) == 1 || c.head.last > m.last {
		m.last = c.head.last
	}
	return nil
}

func (m *merger) clear() {
	for _, c := range m.group {
		m.r.release(c)
	}
	m.group, m.rows, m.bytes = nil, 0, 0
}

// The least that makes it worth while to replace a group.
const (
	mergeBlocks    = 8
	mergeSmallRows = smallRows / 2
)

// finish replaces the group, if it is worth it, and starts a new one.
func (m *merger) finish() error {
	defer m.clear()
	group := m.group
	// A block that is larger than all that follows waits until they have
	// grown: so every row is written a few times, not once for each merge.
	if len(group) > 1 && group[0].head.rows > m.rows-group[0].head.rows && group[0].head.last < group[1].head.first {
		m.rows -= group[0].head.rows
		m.noteKept(&group[0].head)
		group = group[1:]
	}
	if len(group) < 2 || len(group) < mergeBlocks && m.rows < mergeSmallRows {
		for _, c := range group {
			m.noteKept(&c.head)
		}
		return nil
	}
	keys := make([][]byte, 0, 2*len(group))
	for _, c := range group {
		key := c.key.append(nil, m.compactor.state.cfg.Cluster)
		keys = append(keys, key)
		if c.apart > 0 {
			keys = append(keys, appendValuesKey(nil, c.place, key))
		}
	}
	rows, stamps, err := m.collect(group)
	if err != nil {
		return err
	}
	return m.replace(keys, rows, stamps)
}

// noteKept notes a block that stands when the pass is over.
func (m *merger) noteKept(h *blockHead) {
	if h.small() {
		m.left = min(m.left, h.first)
	} else {
		m.reach = max(m.reach, h.last)
	}
}

// collect is the rows of a group that exist, with their stamps.
func (m *merger) collect(group []*cursor) (*sql.Rows, *rowStamps, error) {
	r := reader{
		txn: m.r.txn, feed: group, local: m.r.local, wanted: m.r.wanted, ids: m.r.ids,
		schema: m.schema, plans: m.r.plans, table: m.t.id,
		span: Range{From: math.MinInt64, To: math.MaxInt64},
	}
	if err := r.advance(); err != nil {
		return nil, nil, err
	}
	rows, stamps := sql.NewRows(m.r.wanted, m.rows), &rowStamps{}
	for {
		run, ok, err := r.next()
		if err != nil {
			return nil, nil, err
		}
		if !ok {
			return rows, stamps, nil
		}
		if err := r.decode(run.block); err != nil {
			return nil, nil, err
		}
		rows.Append(run.block.rows, run.lo, run.hi)
		for i := run.lo; i < run.hi; i++ {
			v := run.block.version(i)
			stamps.stamps = append(stamps.stamps, int64(v.stamp))
			stamps.origins = append(stamps.origins, int64(v.origin))
		}
	}
}

// replace writes rows as merged blocks in place of those with these keys, in
// one transaction: whatever a power cut leaves, it leaves either.
func (m *merger) replace(keys [][]byte, rows *sql.Rows, stamps *rowStamps) error {
	txn := m.compactor.state.db.NewTransaction(true)
	defer txn.Discard()
	splits := m.compactor.state.cfg.splits(rows, len(rows.Columns))
	for i := 1; i < len(splits); i++ {
		from, to := splits[i-1], splits[i]
		own := rowStamps{stamps: stamps.stamps[from:to], origins: stamps.origins[from:to]}
		block := m.enc.appendBlock(nil, rows, from, to, m.schema.Version, &own)
		first, last := rows.Timestamps[from], rows.Timestamps[to-1]
		class := spanClass(first, last)
		if err := m.widen(class); err != nil {
			return err
		}
		h, err := parseHead(block)
		if err != nil {
			return err
		}
		m.noteKept(&h)
		key := appendMergedKey(nil, m.t.id, first, rand.Uint64())
		// The class is written every time: an older transaction that did may
		// be lost where this one survives.
		err = errors.Join(
			putBlock(txn.Set, &m.r.dec.dir, key, block, &h, m.schema.Live(), m.compactor.state.position().stamp),
			txn.Set(appendSpanKey(nil, m.t.id, class), nil),
		)
		if err != nil {
			return skipTooBig(err)
		}
	}
	for _, key := range keys {
		if err := txn.Delete(key); err != nil {
			return skipTooBig(err)
		}
	}
	if m.compactor.state.catalog.tableOf(m.t.id) != m.t {
		return nil
	}
	if err := txn.Commit(); err != nil {
		return fmt.Errorf("commit: %w", err)
	}
	return nil
}

// widen lets readers look for longer blocks. The store has the class first: inserts do not
// write one that the table has, and this merge may yet be given up.
func (m *merger) widen(class uint32) error {
	if class <= m.t.span.Load() {
		return nil
	}
	err := m.compactor.state.db.Update(func(txn *badger.Txn) error { return txn.Set(appendSpanKey(nil, m.t.id, class), nil) })
	if err != nil {
		return fmt.Errorf("note length of blocks: %w", err)
	}
	m.t.widen(class)
	return nil
}

// skipTooBig leaves blocks as they are that can't be replaced at once.
func skipTooBig(err error) error {
	if errors.Is(err, badger.ErrTxnTooBig) {
		return nil
	}
	return err
}
