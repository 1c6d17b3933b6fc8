package vnode

// Size returns about how many bytes the rows take on the disk, give or take a memtable,
// and how many bytes of entries were applied since Open.
func (v *Vnode) Size() (stored, applied uint64) {
	if s, err := v.enter(); err == nil { // a closed replica stores nothing
		defer s.leave()
		for _, l := range s.db.Levels() {
			stored += uint64(l.Size)
		}
	}
	applied = v.appliedBytes.Load()
	return max(stored, min(applied, memtableBytes)), applied // the first memtable is in no level yet
}
