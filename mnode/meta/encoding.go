package meta

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/level"
)

// This file encodes a View as JSON, for checkpoints, for snapshots and for hosts without a metadata replica.
// Decoding rejects unknown fields and runs View.Check, so other code can rely on the invariants listed there.

// ErrNewer indicates that a command or a View was written by a newer version. The replica stops,
// because skipping unknown data would make it silently diverge.
var ErrNewer = errors.New("written by a newer version: upgrade this host")

// ErrOlder indicates a cluster whose level is retired, or that has metadata of such a level.
var ErrOlder = errors.New("the cluster has data of a release before 0.3.0, which this version cannot read: " +
	"start release 0.3.0 again; then prepare it for the upgrade, or back up with 0.3.0 and restore; " +
	"see tnode help operate/upgrade#older-releases")

// EncodeView returns the encoding of v that is used on disk and on the wire.
func EncodeView(v *View) ([]byte, error) {
	b, err := json.Marshal(v)
	if err != nil {
		return nil, fmt.Errorf("encode view %d: %w", v.Index, err)
	}
	return b, nil
}

// DecodeView decodes the output of EncodeView and validates the invariants that other code relies
// on.
func DecodeView(b []byte) (*View, error) {
	v := new(View)
	err := DecodeStrict(b, v) // an unknown field does not stop the decoding of the others

	// No later release adds a field to an earlier level, so an unknown one there has been retired.
	hasRetiredField := err != nil && v.Level == level.OldestData
	if v.Level.IsRetired() || hasRetiredField {
		return nil, fmt.Errorf("decode view of feature level %d: %w", v.Level, ErrOlder)
	}
	if err != nil {
		return nil, fmt.Errorf("decode view: %w: %w", err, ErrNewer) // checksums have ruled out corruption
	}
	if !level.Newest.Has(v.Level) {
		return nil, fmt.Errorf("decode view: level %d: %w", v.Level, ErrNewer)
	}

	if err := v.Check(); err != nil {
		return nil, fmt.Errorf("decode view %d: %w", v.Index, err)
	}
	return v, nil
}

// Check returns an error for the first invariant that v violates. The main ones are:
//
//   - Dnodes, users, grants, databases, groups, pipes and definitions are sorted and unique.
//   - Dnode, group and replica IDs are nonzero and below their allocation counters.
//   - The database of each definition exists, and so do the vgroups of each database.
//
// Check does not verify that the dnode of a member exists.
func (v *View) Check() error {
	if !strictlySorted(v.Dnodes, func(a, b Dnode) int { return cmp.Compare(a.ID, b.ID) }) ||
		!strictlySorted(v.Users, func(a, b User) int { return cmp.Compare(a.Name, b.Name) }) ||
		!strictlySorted(v.Databases, func(a, b Database) int { return cmp.Compare(a.Name, b.Name) }) ||
		!strictlySorted(v.Groups, func(a, b Group) int { return cmp.Compare(a.ID, b.ID) }) ||
		!strictlySorted(v.Pipes, func(a, b Pipe) int { return cmp.Compare(a.Name, b.Name) }) ||
		!strictlySorted(v.Definitions, func(a, b Definition) int { return cmp.Compare(a.Number, b.Number) }) {
		return errors.New("entries are not sorted")
	}
	if slices.ContainsFunc(v.Pipes, func(p Pipe) bool { return len(p.Sink.URLs) == 0 }) {
		return errors.New("a pipe has no sink")
	}

	for _, u := range v.Users {
		if !strictlySorted(u.Grants, CompareGrants) {
			return fmt.Errorf("grants of user %s: not sorted", u.Name)
		}
	}
	for _, d := range v.Dnodes {
		if d.ID == 0 || d.ID >= v.NextDnode {
			return fmt.Errorf("dnode %d, next is %d", d.ID, v.NextDnode)
		}
	}

	if err := v.checkGroups(); err != nil {
		return err
	}
	return v.checkDatabases()
}

// checkGroups validates the IDs and states of all groups and their members.
func (v *View) checkGroups() error {
	for _, g := range v.Groups {
		if g.ID == 0 || g.ID >= v.NextGroup || g.State > Dropping {
			return fmt.Errorf("group %d in state %d, next is %d", g.ID, g.State, v.NextGroup)
		}
		for _, m := range g.Members {
			if m.Replica == 0 || m.Replica >= g.NextReplica || m.Witness != (m.Dnode == 0) {
				return fmt.Errorf("group %d: replica %d of dnode %d, next is %d", g.ID, m.Replica, m.Dnode, g.NextReplica)
			}
		}
	}
	return nil
}

// checkDatabases validates the definitions, splits and vgroups of all databases, even in the trash.
func (v *View) checkDatabases() error {
	for _, d := range v.Definitions {
		if db, ok := v.Database(d.Database); !ok || d.First < 0 || d.First >= len(db.Groups) || d.Number > v.LastDefinition {
			return fmt.Errorf("definition %d of %s.%s matches no database, last definition is %d",
				d.Number, d.Database, d.Table, v.LastDefinition)
		}
	}

	databases := slices.Clone(v.Databases)
	for _, t := range v.Trash {
		if slices.ContainsFunc(t.Definitions, func(d Definition) bool { return d.First < 0 || d.First >= len(t.Groups) }) {
			return fmt.Errorf("a definition does not match the dropped database %s", t.Name)
		}
		databases = append(databases, t.Database)
	}

	for _, db := range databases {
		if len(db.Groups) == 0 {
			return fmt.Errorf("database %s has no vgroup", db.Name)
		}

		s := db.Split
		groupsMatchPhase := (s.Phase == NoSplit) == (len(s.Groups) == 0)
		dividesEvenly := !s.BeforeSwitch() || len(s.Groups)%len(db.Groups) == 0
		if s.Phase > Switched || !groupsMatchPhase || !dividesEvenly {
			return fmt.Errorf("database %s: split in phase %d with %d vgroups", db.Name, s.Phase, len(s.Groups))
		}

		for _, n := range slices.Concat(db.Groups, db.Split.Groups) {
			if g, ok := v.Group(n); !ok || g.Database != db.Name {
				return fmt.Errorf("database %s: group %d does not belong to it", db.Name, n)
			}
		}
	}
	return nil
}

// strictlySorted reports whether s is strictly increasing.
func strictlySorted[T any](s []T, compare func(a, b T) int) bool {
	for i := 1; i < len(s); i++ {
		if compare(s[i-1], s[i]) >= 0 {
			return false
		}
	}
	return true
}

// DecodeStrict decodes b as exactly one JSON value and rejects unknown fields. It also rejects the
// value null, which package json would accept without setting anything.
func DecodeStrict(b []byte, to any) error {
	if string(bytes.TrimSpace(b)) == "null" {
		return errors.New("unexpected null")
	}

	d := json.NewDecoder(bytes.NewReader(b))
	d.DisallowUnknownFields()
	if err := d.Decode(to); err != nil {
		return err
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return errors.New("unexpected trailing data")
	}
	return nil
}
