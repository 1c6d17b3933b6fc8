package vnode

import (
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// tombstone is what is left of a dropped table or super table: who lived from which
// place in the log to which.
//
// A replay needs it. It meets a store without the table and must do what was
// done when the table was still there: refuse to create another one under the
// name, for instance. Guessing instead would let a table come to life that the
// other replicas do not have.
type tombstone struct {
	id      objectID
	name    string
	stable  bool
	under   objectID // of a child: its super table
	dropped objectID // place in the log of the statement that dropped it
}

const tombstoneVersion = 1

// append appends the record of a tombstone: docs/format/vnode.md.
func (t *tombstone) append(dst []byte) []byte {
	dst = append(dst, tombstoneVersion)
	dst = appendBool(dst, t.stable)
	dst = binary.AppendUvarint(dst, uint64(t.under))
	dst = binary.AppendUvarint(dst, uint64(t.dropped))
	return appendBytes(dst, t.name)
}

func parseTombstone(of objectID, src []byte) (*tombstone, error) {
	d := decoder{src: src}
	if v := d.byte(); d.err == nil {
		d.stop(checkVersion("record of a dropped table", v, tombstoneVersion))
	}
	stone := &tombstone{id: of, stable: d.byte() != 0, under: objectID(d.uvarint()), dropped: objectID(d.uvarint()), name: d.name()}
	return stone, d.end()
}

func loadTombstones(records store.Records, c *catalog) error {
	return walkObjects(records, []byte{keyDropped}, func(of objectID, value []byte) error {
		stone, err := parseTombstone(of, value)
		if err != nil {
			return fmt.Errorf("read dropped table: %w", err)
		}
		c.addTombstoneLocked(stone)
		return nil
	})
}

func (c *catalog) addTombstone(stone *tombstone) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.addTombstoneLocked(stone)
}

// addTombstoneLocked adds a tombstone, unless there is one of the same object.
func (c *catalog) addTombstoneLocked(stone *tombstone) {
	if c.dropped[stone.id] != nil {
		return
	}
	c.dropped[stone.id] = stone
	c.tombstones[stone.name] = append(c.tombstones[stone.name], stone)
}

// tombstoneAt is the tombstone of who had the name at a place in the log, if any.
func (c *catalog) tombstoneAt(name string, stable bool, at objectID) *tombstone {
	c.mu.RLock()
	defer c.mu.RUnlock()
	for _, stone := range c.tombstones[name] {
		if stone.stable == stable && stone.id < at && at < stone.dropped {
			return stone
		}
	}
	return nil
}

// wasDropped reports whether the object was dropped.
func (c *catalog) wasDropped(of objectID) bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.dropped[of] != nil
}

// droppedAfter reports whether the object was dropped later in the log than at.
func (c *catalog) droppedAfter(of, at objectID) bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	stone := c.dropped[of]
	return stone != nil && at < stone.dropped
}

// dropEarlier moves the end of who had the name at a place in the log to there, and
// that of its children. It returns their tombstones.
func (c *catalog) dropEarlier(name string, stable bool, at objectID) []*tombstone {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, stone := range c.tombstones[name] {
		if stone.stable == stable && stone.id < at && at < stone.dropped {
			moved := c.moveChildrenLocked(stone.id, at)
			return append(moved, c.moveLocked(stone, at))
		}
	}
	panic(fmt.Sprintf("vnode: nothing called %q was there at %d", name, at))
}

// moveChildrenLocked moves the ends of the children that a super table had at a
// place in the log to there.
func (c *catalog) moveChildrenLocked(stable, at objectID) (moved []*tombstone) {
	for _, stone := range c.dropped {
		if stone.under == stable && stone.id < at && at < stone.dropped {
			moved = append(moved, c.moveLocked(stone, at))
		}
	}
	return moved
}

func (c *catalog) moveLocked(stone *tombstone, at objectID) *tombstone {
	earlier := *stone
	earlier.dropped = at
	list := c.tombstones[stone.name]
	list[slices.Index(list, stone)], c.dropped[stone.id] = &earlier, &earlier
	return &earlier
}

// forgetTombstones removes them all: no entry that is to come asks for one. Only Apply calls it.
func (c *catalog) forgetTombstones() {
	if len(c.dropped) > 0 {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.dropped, c.tombstones = map[objectID]*tombstone{}, map[string][]*tombstone{}
	}
}
