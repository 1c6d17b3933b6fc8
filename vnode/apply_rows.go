package vnode

import (
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// What inserts do: the blocks of the log become those of the store.

// insert stores the blocks of an insert, all of them or none: a caller that is refused may
// then repeat the statement as it is.
func (a *applier) insert(d *decoder) (outcome, error) {
	n := d.count(3)
	if rows := a.singleRows(*d, n); len(rows) > 0 {
		return a.insertSingle(rows)
	}
	if fault, err := a.checkInsert(*d, n); fault != faultNone || err != nil {
		return outcome{fault: fault}, err
	}
	var out outcome
	for range n {
		in := d.insertTable()
		a.pos++
		t := a.target(&in)
		for range in.blocks {
			rows, err := a.block(t, &in, d.bytes())
			if err != nil {
				return out, err
			}
			out.result.Rows += int64(rows)
		}
	}
	return out, nil
}

// checkInsert decodes the n tables of an insert without changing anything. It returns the fault
// of the first table that cannot take its rows, or an error if the statement is malformed.
func (a *applier) checkInsert(d decoder, n int) (fault, error) {
	for range n {
		in := d.insertTable()
		for range in.blocks {
			d.bytes()
		}
		if d.err() != nil {
			break
		}
		if fault := a.refusal(&in); fault != faultNone {
			return fault, nil
		}
	}
	return faultNone, d.end()
}

// refusal reports why a table cannot take the rows of an insert.
func (a *applier) refusal(in *insertTable) fault {
	if in.id != 0 {
		if a.state.catalog.tableOf(in.id) == nil {
			return faultNoTable
		}
		return faultNone
	}
	switch t := a.table(in.name); {
	case t != nil && t.under() != in.under:
		return faultSchemaChanged
	case t != nil:
		return faultNone
	case a.stable(in.name) != nil:
		return faultStableExists
	}
	return checkParent(a.stable(in.stable), in.under)
}

// target returns the table that receives the rows of an insert, and creates it
// if necessary. The insert must have passed refusal.
func (a *applier) target(in *insertTable) *Table {
	if in.id != 0 {
		return a.state.catalog.tableOf(in.id)
	}
	if t := a.table(in.name); t != nil {
		return t
	}
	return a.newTable(&object{kind: objectChild, name: in.name, values: tagValues{values: in.tags, set: a.pos}}, a.stable(in.stable))
}

// block stores one block of a table.
func (a *applier) block(t *Table, in *insertTable, block []byte) (rows int, err error) {
	h, err := parseHead(block)
	if err != nil {
		return 0, err
	}
	if h.stamped {
		return 0, corruptf("merged block in the log")
	}
	if h.schema > t.Schema().Version {
		return 0, corruptf("block of schema version %d of table %d, which is at %d", h.schema, t.id, t.Schema().Version)
	}
	v := a.me
	if in.foreign {
		// What is written here from now on must win over these rows.
		v = in.own
		a.at.stamp = max(a.at.stamp, v.stamp)
	}
	a.state.changes.note(t.id, Range{From: h.first, To: h.last + 1}, v.stamp)
	return h.rows, a.putRows(t, v, v.stamp, block, &h)
}

// putRows stores a block. No value of it is newer than v, or has a stamp below oldest.
func (a *applier) putRows(t *Table, v version, oldest hlc.Stamp, block []byte, h *blockHead) error {
	b := store.Block{
		Series: t.series, First: h.first, Last: h.last, Rows: h.rows,
		Stamp: v.stamp, Origin: v.origin, Oldest: oldest, Size: len(block), Data: block,
		Decoded: a.state.tails.b.dec.sizeOf(block, t.Schema()),
	}
	a.raise(t, v)
	a.noteRow(h.first)
	return a.state.store.Add(&b, a.packTail)
}

// packTail is the store.Packer of a table that has just got rows.
func (a *applier) packTail(r *store.Reader, of store.Series, emit func(*store.Block) error) error {
	s := a.state
	schema := s.catalog.stored(s.owners.table(of)).Schema()
	if err := checkTailWidth(r, of, schema); err != nil {
		return err
	}
	s.tails.b.width = s.cfg.window(a.at)
	return s.tails.pack(seriesFeed{source: r, of: of}, schema, Range{}.whole(), emit)
}

// maxTailWidening is the number of columns that packing may add to the rows of a tail.
const maxTailWidening = 64

// checkTailWidth returns store.ErrKeepTail if many columns were added since a block of the tail
// was written. Packing would take time and memory that the size of the log does not bound.
func checkTailWidth(r *store.Reader, of store.Series, s *Schema) error {
	if len(s.Live()) <= maxTailWidening || s.Version == 1 {
		return nil
	}
	live := s.liveColumns()
	added := uint64(live[len(live)-1-maxTailWidening].Added) // columns are in the order of their addition
	r.Begin(of, store.Always)
	for {
		b, err := r.Next()
		if b == nil || err != nil {
			return err
		}
		if version, _ := schemaOf(b.Data); version < added {
			return store.ErrKeepTail
		}
	}
}
