package vnode

// Size returns about how many bytes the rows take on the disk, without the newest ones,
// which are in memory yet, and how many bytes of entries were applied since Open.
func (v *Vnode) Size() (stored, applied uint64) {
	if s, err := v.enter(); err == nil { // a closed replica stores nothing
		defer s.leave()
		for _, l := range s.db.Levels() {
			stored += uint64(l.Size)
		}
	}
	return stored, v.appliedBytes.Load()
}
