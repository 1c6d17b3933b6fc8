package vnode

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/vnode/dedup"
)

const (
	// smallRows is below how many rows a block is worth merging with others, unless
	// it is long.
	smallRows = 512
	// mergeAfter is how many small blocks a table gets before they are merged.
	// Each merge reads again what the one before left small; a scan reads up to
	// so many small blocks of each table, in some 40 us.
	mergeAfter = 256
	// mergeRows and mergeBytes bound what one merge holds in memory, and make
	// sure that it fits into one transaction.
	mergeRows  = 4 * blockRows
	mergeBytes = 1 << 20
	// deleteAtOnce is how many keys one transaction of a clean-up deletes.
	deleteAtOnce = 1000
)

// compactor works in the background of a replica: it merges small blocks, removes
// the blocks of dropped tables and those that are older than what is kept. All
// of it is local: nothing that a reader or a digest sees changes.
//
// It is the only one that removes blocks.
type compactor struct {
	state *state
	due   loop.Bell // there may be something to do

	mu struct {
		sync.Mutex
		small   map[objectID]*smallBlocks
		ready   []objectID // tables that have mergeAfter small blocks
		dropped []*tombstone
		cleaned map[objectID]*tombstone // their blocks are gone, not yet for ever
	}

	// ---- owned by run ----
	expired  int64 // what is older was removed already
	surveyed bool
}

func newCompactor(s *state) *compactor {
	t := &compactor{state: s, due: loop.NewBell()}
	t.mu.cleaned = make(map[objectID]*tombstone)
	t.mu.small = make(map[objectID]*smallBlocks)
	return t
}

// small reports whether a block should be merged with others. One whose values lie
// apart should not: they would leave a gap among the old ones.
func (h *blockHead) small() bool { return h.rows < smallRows && h.size < apartBytes }

// smallBlocks is what is known of the blocks of a table, for those of them that
// are small.
type smallBlocks struct {
	count int   // since the last merge, or since headStart
	from  int64 // where the first of them starts that may still be merged
	reach int64 // where the last large block ends
}

// headStart is what the count of a table begins with. Tables that are written
// alike, as a plant's are, would all be due at one moment otherwise, on every
// replica: for as long writes would wait for processors.
func headStart(of objectID) int {
	const golden = 0x9e3779b97f4a7c15 // 2^64 by the golden ratio: neighbours come far apart
	return int(uint64(of) * golden >> 32 % mergeAfter)
}

// noteBlock counts a block of a table.
func (c *compactor) noteBlock(t *Table, h *blockHead) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.mu.small[t.id]
	if s == nil {
		s = &smallBlocks{count: headStart(t.id), from: math.MaxInt64, reach: math.MinInt64}
		c.mu.small[t.id] = s
	}
	if !h.small() {
		// One that may lie over others counts all the same, or rows that are written
		// again and again would pile up.
		over := h.first <= s.reach
		s.reach = max(s.reach, h.last)
		if !over {
			return
		}
	}
	s.from = min(s.from, h.first)
	if s.count++; s.count == mergeAfter {
		c.mu.ready = append(c.mu.ready, t.id)
	}
}

// takeSmall takes a table's small blocks into work. reach is where the last of its
// large blocks ends.
func (c *compactor) takeSmall(of objectID) (from, reach int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.mu.small[of]
	if s == nil {
		return math.MaxInt64, math.MaxInt64
	}
	from = s.from
	s.count, s.from = 0, math.MaxInt64
	return from, s.reach
}

// putBack says where the small blocks start that a merge left, and where the last
// large one ends that it made.
func (c *compactor) putBack(of objectID, from, reach int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s := c.mu.small[of]; s != nil {
		s.from = min(s.from, from)
		s.reach = max(s.reach, reach)
	}
}

// drop has the blocks of an object that was dropped removed.
func (c *compactor) drop(stone *tombstone) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.dropped = append(c.mu.dropped, stone)
	delete(c.mu.cleaned, stone.id)
	delete(c.mu.small, stone.id)
}

// obsolete is the tombstones of which nothing else is left and that no replay from
// index on asks for. Once a sync has made that last, forget is called with
// them.
func (c *compactor) obsolete(index id.Index) (gone []*tombstone) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, stone := range c.mu.cleaned {
		if dedup.Place(stone.dropped).Index() <= index {
			gone = append(gone, stone)
		}
	}
	return gone
}

func (c *compactor) forget(gone []*tombstone) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, stone := range gone {
		delete(c.mu.cleaned, stone.id)
	}
}

// run works until ctx ends. A failure is logged and tried again when something
// was applied: the data is safe either way.
func (c *compactor) run(ctx context.Context) {
	failing := false
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.due:
		}
		err := c.work(ctx)
		switch {
		case ctx.Err() != nil:
			return
		case err != nil && !failing:
			c.state.log.Warn("background work fails", "err", err)
		case err == nil && failing:
			c.state.log.Info("background work goes on")
		}
		failing = err != nil
	}
}

func (c *compactor) work(ctx context.Context) error {
	if !c.state.settled() {
		return nil // what looks dropped may only be missing; Apply wakes us again
	}
	if !c.surveyed {
		if err := c.survey(ctx); err != nil {
			return err
		}
		c.surveyed = true
	}
	for ctx.Err() == nil {
		c.mu.Lock()
		var dropped *tombstone
		var ready objectID
		switch {
		case len(c.mu.dropped) > 0:
			dropped = c.mu.dropped[0]
			c.mu.dropped = c.mu.dropped[1:]
		case len(c.mu.ready) > 0:
			ready = c.mu.ready[0]
			c.mu.ready = c.mu.ready[1:]
		}
		c.mu.Unlock()
		switch {
		case dropped != nil:
			if err := c.removeDropped(ctx, dropped); err != nil {
				c.drop(dropped)
				return err
			}
		case ready != 0:
			if err := c.merge(ctx, ready); err != nil {
				return fmt.Errorf("merge blocks of table %d: %w", ready, err)
			}
		default:
			return c.expire(ctx)
		}
	}
	return ctx.Err()
}

// survey notes the blocks that a former run left.
func (c *compactor) survey(ctx context.Context) error {
	txn := c.state.db.NewTransaction(false)
	defer txn.Discard()
	var t *Table
	return walk(txn, []byte{keyBlock}, func(key, value []byte) error {
		k, err := parseBlockKey(key, c.state.cfg.Cluster)
		if err != nil {
			return err
		}
		if t == nil || t.id != k.table {
			t = c.state.catalog.tableOf(k.table)
		}
		h, err := storedHead(value)
		if err == nil && t != nil {
			c.noteBlock(t, &h)
		}
		return cmp.Or(err, ctx.Err())
	})
}

// removeDropped removes what is left of a dropped object but its tombstone.
func (c *compactor) removeDropped(ctx context.Context, stone *tombstone) error {
	if c.state.catalog.stored(stone.id) != nil {
		return nil // its super table was missing; the replay has made it again
	}
	// A child of a dropped super table still has its record. It gives way to
	// the tombstone, so that the blocks are found again whatever a power cut leaves.
	b := newBatch(c.state.db)
	defer b.discard()
	if err := b.delete(appendObjectKey(nil, keyObject, stone.id)); err != nil {
		return err
	}
	if err := b.set(appendObjectKey(nil, keyDropped, stone.id), stone.append(nil)); err != nil {
		return err
	}
	if err := b.commit(); err != nil {
		return err
	}
	for _, prefix := range []byte{keyBlock, keySpan} {
		for more := true; more; {
			if err := ctx.Err(); err != nil {
				return err
			}
			keys, err := c.findKeys(appendObjectKey(nil, prefix, stone.id), nil)
			if err != nil {
				return fmt.Errorf("remove dropped table %s: %w", stone.name, err)
			}
			more = len(keys) >= deleteAtOnce
			if err := c.deleteKeys(keys); err != nil {
				return fmt.Errorf("remove dropped table %s: %w", stone.name, err)
			}
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.cleaned[stone.id] = stone
	return nil
}

// findKeys is some deleteAtOnce keys with a prefix that pick, unless nil, wants, and
// those of values that belong to them.
func (c *compactor) findKeys(prefix []byte, pick func(key, value []byte) (want, more bool)) ([][]byte, error) {
	txn := c.state.db.NewTransaction(false)
	defer txn.Discard()
	var keys [][]byte
	err := walk(txn, prefix, func(key, value []byte) error {
		want, more := true, true
		if pick != nil {
			want, more = pick(key, value)
		}
		if want {
			keys = append(keys, slices.Clone(key))
			if values := valuesKey(key, value); values != nil {
				keys = append(keys, values)
			}
		}
		if !more || len(keys) >= deleteAtOnce {
			return errEnough
		}
		return nil
	})
	if errors.Is(err, errEnough) {
		err = nil
	}
	return keys, err
}

func (c *compactor) deleteKeys(keys [][]byte) error {
	if len(keys) == 0 {
		return nil
	}
	b := newBatch(c.state.db)
	defer b.discard()
	for _, key := range keys {
		if err := b.delete(key); err != nil {
			return err
		}
	}
	return b.commit()
}

// expire removes blocks that lie wholly before what is kept, once in a
// hundredth of the time that things are kept.
func (c *compactor) expire(ctx context.Context) error {
	oldest := c.state.cfg.oldest(c.state.position().aged)
	step := int64(c.state.cfg.Keep/c.state.cfg.Precision.Unit()) / 100
	if oldest < c.expired+step && c.expired != 0 {
		return nil
	}
	for _, t := range c.state.catalog.all() {
		for more := true; more; {
			if err := ctx.Err(); err != nil {
				return err
			}
			keys, err := c.findKeys(appendObjectKey(nil, keyBlock, t.id), func(key, value []byte) (bool, bool) {
				h, err := storedHead(value)
				return err == nil && h.last < oldest, err == nil && h.first < oldest
			})
			if err != nil {
				return fmt.Errorf("remove old rows of table %s: %w", t.Name, err)
			}
			more = len(keys) >= deleteAtOnce
			if err := c.deleteKeys(keys); err != nil {
				return fmt.Errorf("remove old rows of table %s: %w", t.Name, err)
			}
		}
	}
	c.expired = oldest
	return nil
}
