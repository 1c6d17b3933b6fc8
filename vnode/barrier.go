package vnode

// A statement about the trash, or one that changes the splitState, is a barrier: it is alone in
// its entry. Programs below level.Files sync their store around it, as a replay over the effects of
// later entries copes only while a table has its name for one stretch of the log (tombstone).
// So is one that takes as many places in the log as it finds to do.

// barrier reports whether statements of this kind are barriers.
func (k opKind) barrier() bool {
	return k == opTrash || k == opUndrop || k == opPurge || k == opSeal || k == opAdoptTables ||
		k == opDated || k == opSetPipes || k == opHold || k == opUniteTables
}

// isBarrier reports whether an encoded statement is one.
func isBarrier(statement []byte) bool {
	return len(statement) > 0 && opKind(statement[0]&^hasID).barrier()
}
