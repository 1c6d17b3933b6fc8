package vnode

// Programs of level.Files left a mark for each drop, for pipes that they never had. lastDrop has taken its
// place. What they wrote is still read, and means nothing: a byte behind the statement, a record, and a
// list in a shipment of a split.

// discardMarks passes over what may stand behind the body of a statement. A drop also takes the records away.
func (a *applier) discardMarks(kind opKind, d *decoder) {
	if kind != opDropTable && kind != opDropStable && kind != opTrash {
		return
	}
	if len(d.src) > 0 {
		d.byte()
	}
	var marks []objectID
	_ = walkObjects(a.state.store.Records(), []byte{keyDropMark}, func(stamp objectID, _ []byte) error { // what is left does no harm
		marks = append(marks, stamp)
		return nil
	})
	for _, stamp := range marks {
		a.state.store.Delete(objectKey(keyDropMark, stamp))
	}
}

// skipDropMarks passes over the list.
func (d *decoder) skipDropMarks() {
	for range d.count(5) {
		d.byte()
		d.version()
		d.name()
	}
}
