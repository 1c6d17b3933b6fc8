package exec

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file makes the pages of a scan agree on its tables. Each page lists them again, so a table whose
// tags have changed could move across the position, and be read twice, in part or not at all.
//
// The first page therefore fixes a horizon in the vgroup's log. All pages ignore the tables and tag
// values from later entries. That does not cover a DROP, an ALTER, or old tag values that the leader
// no longer has. So a position also has a digest of the tables that it depends on, and the next page
// fails unless it finds the same ones. In table order, that is the table within which the page ended.
// In time order, it is the tables of all remaining partitions.
//
// Expiry changes the digest too, but removes only tables without rows. A page therefore accepts another
// digest if the vgroup rules out every other cause.

// errTablesChanged has a code that restarts a query, unless the client has already received rows.
var errTablesChanged = &sql.Error{
	Code: sql.Code(outcome.Coded(fault.ErrSchemaChanged).Code),
	Text: "a table was dropped or its tags changed while the query read it; retry the query",
}

// fixHorizon sets s.horizon and s.usedTags.
func (s *pageScan) fixHorizon() {
	s.horizon = catalog.ObjectID(cmp.Or(s.from.Tables.Horizon, s.request.Horizon))
	if s.horizon == 0 {
		s.horizon = catalog.ObjectID(s.src.Vnode.Applied()+1) << catalog.PositionBits
	}
	for _, fields := range [][]Field{s.TableFields, s.Fields} {
		for _, f := range fields {
			if f.Kind == FieldTag {
				s.usedTags = append(s.usedTags, f.Index)
			}
		}
	}
}

// atHorizon returns t as it was at the horizon, or nil if it did not exist.
func (s *pageScan) atHorizon(t *catalog.Table) *catalog.Table {
	switch {
	case t.ID >= s.horizon && s.src.Table == nil:
		return nil
	case len(s.usedTags) == 0:
		return t
	}
	return s.src.Vnode.WithTagsBefore(t, s.horizon)
}

// tableSet identifies the super table, some tables in any order, and their values of s.usedTags.
func (s *pageScan) tableSet(lists ...[]*catalog.Table) route.TableSet {
	set := route.TableSet{Horizon: uint64(s.horizon)}
	if s.src.Stable != nil {
		set.Digest = uint64(s.src.Stable.ID)
	}
	var record []byte
	for _, tables := range lists {
		for _, t := range tables {
			record = binary.AppendUvarint(record[:0], uint64(t.ID))
			for _, tag := range s.usedTags {
				record = catalog.AppendValue(record, s.src.Schema.Tag(t, tag))
			}
			sum := sha256.Sum256(record)
			set.Digest += binary.LittleEndian.Uint64(sum[:])
		}
	}
	return set
}

// checkResumed returns errTablesChanged unless the page's position depends on exactly these tables,
// apart from expired ones.
func (s *pageScan) checkResumed(lists ...[]*catalog.Table) error {
	if s.from.Tables.Horizon == 0 {
		return nil
	}
	undisturbed := s.src.Table == nil && s.src.Vnode.UndisturbedSince(s.src.Stable, s.horizon)
	if undisturbed || s.from.Tables == s.tableSet(lists...) { // the digest costs more
		return nil
	}
	return errTablesChanged
}
