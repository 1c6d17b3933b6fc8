package vnode

import (
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

// In a split, an old vgroup ships its tables and rows to a new one, which adopts them with the
// op.KindAdopt* statements. The bytes come from another process, and an entry that cannot be applied
// would stop every replica. This file is the part of the validator (validate.go) that checks them
// before they are proposed. It only reads the replica. A check that takes the statement's
// unpack.Reader records its error there, with Fail.

// checkShippedTables checks an op.KindAdoptTables: the tables that a split copies to this vgroup.
func (v *validator) checkShippedTables(d *unpack.Reader) {
	_, added := op.DecodeCatalogBatch(d)
	stables, visible := v.catalog.StablesByID(), map[string]bool{}
	for i := 0; i < len(added) && d.Err() == nil; i++ {
		o := &added[i]
		parent := stables[o.Stable]
		d.Fail(checkObject(o, parent))
		if o.Trashed != nil || parent != nil && parent.IsDropped() {
			continue // dropped tables may share a name
		}
		if visible[o.Name] {
			d.Fail(unpack.Corruptf("duplicate table %s", o.Name))
		}
		visible[o.Name] = true
	}
}

// checkObject checks the record of a table or super table. parent is the super table of a child.
func checkObject(o *catalog.Object, parent *catalog.Stable) error {
	switch {
	case o.Kind != catalog.ObjectChild && !o.Schema.Valid():
		return unpack.Corruptf("invalid definition of %s", o.Name)
	case o.Kind == catalog.ObjectChild && parent != nil: // otherwise Apply refuses the statement
		s := parent.Schema()
		for i, c := range s.Tags() {
			if slot := s.Slot(i); slot < len(o.Values.Values) {
				if err := catalog.CheckTag(c, o.Values.Values[slot]); err != nil {
					return err
				}
			}
		}
	}
	return catalog.CheckName(o.Name)
}

// checkShippedRows checks an op.KindAdoptRows: the rows that a split copies to this vgroup. It also
// rejects a batch that has arrived too late (see op.FencingToken).
func (v *validator) checkShippedRows(d *unpack.Reader) {
	token, blocks := op.DecodeRowBatch(d)
	if !v.view.AdmitsSplitBatch(token) {
		d.Fail(fault.StaleBatch.Err())
	}
	var r scan.Reader
	for i := 0; i < len(blocks) && d.Err() == nil; i++ {
		d.Fail(v.checkShippedBlock(&r, &blocks[i]))
	}
}

// checkShippedBlock checks the table, the decoded size and the values of one block of a split.
func (v *validator) checkShippedBlock(r *scan.Reader, b *op.ShippedBlock) error {
	t := v.catalog.Stored(b.Table)
	if t == nil || b.Header.SchemaVersion != t.Schema().Version { // a Shipper encodes all rows again
		return fault.ErrNoTable
	}
	s := t.Schema()
	if err := v.addBlock(&b.Header, s); err != nil {
		return err
	}
	r.SelectAllColumns(s)
	c, err := r.DecodeReceived(&b.Header, b.Newest)
	defer r.Release(c)
	if err != nil {
		return err
	}
	return scan.CheckBlock(c, s, v.maxTimestamp)
}
