package schemaless

// A Name is a measurement, or one of its field keys.
type Name struct {
	Measurement string
	Field       string // empty for the measurement itself
}

// KeepsEscapes reports whether a name that a line spells with optional escapes is stored with their backslashes.
// That is so if such a super table or column exists, so that its series continue. plain is the name without them.
func (b *Batch) KeepsEscapes(escaped, plain Name) (bool, error) {
	// This host's replica may be stale, so only the leader knows that a name is new.
	local := fitter{Batch: b, local: true, targets: map[string]*target{}}
	if exists, err := local.isStored(escaped); exists || err != nil {
		return exists, err
	}
	if exists, err := local.isStored(plain); exists || err != nil {
		return false, err
	}
	leader := fitter{Batch: b, targets: map[string]*target{}}
	return leader.isStored(escaped)
}

// isStored reports whether the super table or the column of n exists.
func (f *fitter) isStored(n Name) (bool, error) {
	t, err := f.targetOf(&chunkTable{series: &series{superTableNames: namesOf(n.Measurement)}})
	if err != nil || !t.stored.Super {
		return false, err
	}
	if n.Field == "" {
		return true, nil
	}
	columns := &t.schema.Columns
	return columns.Has(nameKey(n.Field, columns, func(name string) bool { return isTimeOrTag(t.schema, name) })), nil
}
