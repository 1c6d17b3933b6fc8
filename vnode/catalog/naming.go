package catalog

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"
	"sort"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/fit"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file decides which column a DROP or RENAME from another cluster applies to. The name is not
// enough, because names can be reused. Suppose that clusters A and B replicate a table to each other,
// and both replace its column c while the link is down:
//
//	time 10  both have c    Since 10, Generation 0
//	time 20  A: DROP c
//	time 30  A: ADD c       Since 30, Generation 20
//	time 40  B: DROP c      meant for the c of time 10
//	time 50  B: ADD c       Since 50, Generation 40
//
// When the link returns, both new columns must survive. Each column therefore carries two times. Since
// is when it got its name, which shows that B's new c is later than A's DROP. But A's new c is earlier
// than B's DROP, so Since cannot protect it. Generation is when its cluster had last dropped or
// renamed a column of that name. It shows that A's new c has replaced the c of time 10.
//
// A schema keeps each replicated DROP or RENAME as a Retirement. Tags work like columns, and Field
// stands for either. NamingAfter records a local ALTER, resolve applies retirements during a merge
// (merge.go), and the end of the file has the encoding.
//
// A published Naming is never modified; ALTER builds a new one.
//
// Invariant: clusters that have received the same retirements give the same fields the same names,
// whatever the order of arrival, because each applies them in the same sorted order.

// Naming records when the columns and tags of a schema got their names. It is immutable.
type Naming struct {
	created hlc.Timestamp          // when the schema was created
	later   map[string]Incarnation // columns and tags that were added or renamed since
	Retired Retirements            // the replicated DROPs and RENAMEs, of this cluster and of others
}

// AddedAt returns when a column or tag got its name, or zero if the schema was created with it.
func (n Naming) AddedAt(name string) hlc.Timestamp { return n.later[name].Since }

// Role distinguishes the timestamp, columns and tags.
type Role uint8

// The roles of a field. The numbers are part of the format.
const (
	RoleTime Role = iota
	RoleColumn
	RoleTag
)

// Field is the timestamp, a column or a tag. A field without a name was dropped.
type Field struct {
	col.Column  // provides Name and Type
	Role        Role
	Incarnation // provides Since and Generation

	formerType col.Type // Column.FormerType; zero in a Retirement
}

// sameDefinition reports whether two fields differ at most in their incarnation and their text length.
func (f Field) sameDefinition(o Field) bool {
	return f.Name == o.Name && f.Role == o.Role && fit.SameType(f.Column, o.Column)
}

// holds reports whether f has the definition of o, or had it before its conversion to DOUBLE.
func (f Field) holds(o Field) bool {
	if f.formerType != col.TypeNull && f.formerType == o.Type {
		f.Column = withType(f.Column, f.formerType)
	}
	return f.sameDefinition(o)
}

// Retirement records a replicated DROP or RENAME of a field. For a Retirement r, r.Name and r.Since
// are promoted from Field: they are the old name, and when the field got it. The time of the DROP or
// RENAME itself is r.Next.Since.
type Retirement struct {
	Field               // as it was before
	NewName string      // the new name; empty if it was dropped
	Next    Incarnation // Since and Generation under the new name
}

// covers reports whether r drops or renames f. The rule is the same as for a dropped table. f must
// have the name, role and type of the retired field, and both of these must hold:
//
//   - f.Since < r.Next.Since: f got its name before the DROP or RENAME.
//   - f.Generation < r.Since: the cluster that named f had not already retired the same field.
//     In the example above, B's DROP has r.Since 10, so it spares A's new c of Generation 20.
func (r Retirement) covers(f Field) bool {
	return f.holds(r.Field) && TableTombstone{TableSince: r.Since, DroppedAt: r.Next.Since}.Covers(f.Incarnation)
}

// RetiredNamesake returns a DROP or RENAME of remote from before a time that would apply to a field of s, although
// it was made for another field of that name. It reports false if there is none.
func (s *Schema) RetiredNamesake(remote *Schema, before hlc.Timestamp) (Retirement, bool) {
	list := remote.Naming.Retired
	list = list[:sort.Search(len(list), func(i int) bool { return list[i].Next.Since >= before })]
	if len(list) == 0 || s.knownMatch(remote) != nil {
		return Retirement{}, false
	}

	fields := s.fields()
	places, seen := indexByName(fields), map[string]bool{}
	for _, r := range list {
		i, ok := places[r.Name]
		if !ok || seen[r.Name] || !r.covers(fields[i]) {
			continue
		}
		seen[r.Name] = true // only the first one applies
		if _, isKnown := slices.BinarySearchFunc(s.Naming.Retired, r, byRetirement); !isKnown && r.Since != fields[i].Since {
			return r, true
		}
	}
	return Retirement{}, false
}

// Retirements is a list sorted by time.
type Retirements []Retirement

// MaxRetirements bounds the DROPs and RENAMEs of one table while it has pipes.
const MaxRetirements = 4096

// fields returns the timestamp, the columns and the tags, in that order.
func (s *Schema) fields() []Field {
	formerTypes := map[string]col.Type{}
	for i := range s.Columns {
		if c := &s.Columns[i]; c.Converted != 0 && c.Dropped == 0 {
			formerTypes[c.Name] = c.FormerType
		}
	}
	list := make([]Field, 0, len(s.all)+len(s.tags))
	for i, c := range slices.Concat(s.all, s.tags) {
		f := Field{Column: c, Role: RoleColumn, Incarnation: cmp.Or(s.Naming.later[c.Name], Incarnation{Since: s.Naming.created})}
		switch {
		case i == 0:
			f.Role = RoleTime
		case i >= len(s.all):
			f.Role = RoleTag
		default:
			f.formerType = formerTypes[c.Name]
		}
		list = append(list, f)
	}
	return list
}

// Newest returns the largest HLC timestamp in n.
func (n Naming) Newest() hlc.Timestamp {
	newest := n.created
	for _, i := range n.later {
		newest = max(newest, i.Since, i.Generation)
	}
	if len(n.Retired) > 0 {
		newest = max(newest, n.Retired[len(n.Retired)-1].Next.Since)
	}
	return newest
}

// set records the incarnation of a field, in a naming that is still being built.
func (n *Naming) set(name string, i Incarnation) {
	if name == "" || i == (Incarnation{Since: n.created}) {
		return
	}
	if n.later == nil {
		n.later = map[string]Incarnation{}
	}
	n.later[name] = i
}

// newIncarnations returns a function that yields the incarnation of a name that is given at the time
// now. If the name was used before, its last retirement becomes the generation.
func (n Naming) newIncarnations(now hlc.Timestamp) func(name string) Incarnation {
	since := max(now, n.Newest()+1)
	retiredAt := map[string]hlc.Timestamp{}
	for _, r := range n.Retired {
		retiredAt[r.Name] = r.Next.Since
	}
	return func(name string) Incarnation { return Incarnation{Since: since, Generation: retiredAt[name]} }
}

// NamingAfter returns the naming of a schema after a valid ADD, DROP or RENAME at the time now. shared says
// whether the alteration is replicated to other clusters. Only then does a DROP or RENAME leave a
// retirement.
func (s *Schema) NamingAfter(x sql.Alteration, now hlc.Timestamp, shared bool) Naming {
	n, newName := Naming{created: s.Naming.created, Retired: s.Naming.Retired}, x.NewName
	if x.Action == sql.AlterAdd {
		newName = x.Column.Name
	}
	next := s.Naming.newIncarnations(now)(newName)
	for _, f := range s.fields() {
		if f.Name != x.Column.Name {
			n.set(f.Name, f.Incarnation)
		} else if shared {
			n.Retired = slices.Concat(n.Retired, f.retirements(newName, next))
		}
	}
	n.set(newName, next)
	return n
}

// retirements returns the records of a DROP or RENAME of f. A converted column has one for each of its
// types, because another cluster may not have received the conversion yet.
func (f Field) retirements(newName string, next Incarnation) Retirements {
	current := Retirement{f, newName, next}
	if f.formerType == col.TypeNull {
		return Retirements{current}
	}
	current.formerType = col.TypeNull
	former := current
	former.Column = withType(f.Column, f.formerType)
	return Retirements{current}.with(Retirements{former})
}

// byRetirement orders retirements by time. The encoding breaks ties, so all clusters sort alike.
func byRetirement(a, b Retirement) int {
	if a.Next.Since != b.Next.Since {
		return cmp.Compare(a.Next.Since, b.Next.Since)
	}
	return bytes.Compare(a.Append(nil), b.Append(nil))
}

// with returns the union of two lists.
func (list Retirements) with(more Retirements) Retirements {
	all := slices.Concat(list, more)
	slices.SortFunc(all, byRetirement)
	return slices.Compact(all)
}

// follow applies the retirements to a field in order of time, for example a to b and then b to c.
// The result has no name if the field was dropped. byName maps a name to the ascending indexes of its
// retirements in list. steps is the number of retirements that were examined.
func (list Retirements) follow(f Field, byName map[string][]int) (_ Field, steps int) {
	for from := 0; ; {
		candidates := byName[f.Name]
		first, _ := slices.BinarySearch(candidates, from)
		n := slices.IndexFunc(candidates[first:], func(i int) bool { return list[i].covers(f) })
		if n < 0 {
			return f, steps + len(candidates) - first
		}
		i := candidates[first+n]
		f.Name = list[i].NewName
		f.Incarnation = list[i].Next
		from = i + 1
		steps += n + 1
	}
}

// resolve returns the fields of one table, in the same order, with the retirements applied.
//
// Two RENAMEs can collide: one cluster renames a to c, and another renames b to c. Such a RENAME is
// withheld, so a and b keep their names. resolve does that by advancing the field's Since to the time
// of the RENAME, which then no longer covers it. The kept name may collide in turn, so it repeats
// until no collision is left. After maxPasses or maxSteps, which bound the work for a crafted list,
// all fields keep their names.
func (list Retirements) resolve(fields []Field) []Field {
	const maxPasses, maxSteps = 16, 1 << 18
	byName := map[string][]int{}
	for i := range list {
		byName[list[i].Name] = append(byName[list[i].Name], i)
	}

	fields, resolved := slices.Clone(fields), slices.Clone(fields)
	for pass, totalSteps, again := 0, 0, len(list) > 0; again; pass++ {
		again = false
		nameCounts := map[string]int{}
		for i, f := range fields {
			var steps int
			resolved[i], steps = list.follow(f, byName)
			totalSteps += steps
			if pass == maxPasses || totalSteps > maxSteps {
				return list.withholdAll(fields)
			}
			nameCounts[resolved[i].Name]++
		}

		for i, f := range resolved {
			renamed := f.Name != "" && f.Name != fields[i].Name
			if renamed && nameCounts[f.Name] > 1 {
				fields[i].Since = f.Since // withhold the RENAME
				again = true
			}
		}
	}
	return resolved
}

// withholdAll changes fields so that no retirement covers them, and returns them.
func (list Retirements) withholdAll(fields []Field) []Field {
	for i := range fields {
		fields[i].Since = max(fields[i].Since, list[len(list)-1].Next.Since)
	}
	return fields
}

// onlyDropsFollow reports whether remote, the list of another cluster, can be adopted without
// comparing all rows again (a resync). It must consist of list followed by more DROPs, and contain no
// RENAME. None of the newly dropped fields may be in kept, the local fields that remain. Such a DROP
// removes the same values in every cluster, whatever rows were in transit.
func (list Retirements) onlyDropsFollow(remote Retirements, kept []Field) bool {
	isRename := func(r Retirement) bool { return r.NewName != "" }
	places := indexByName(kept)
	survives := func(r Retirement) bool {
		i, ok := places[r.Name]
		return ok && kept[i].holds(r.Field)
	}
	extendsList := len(remote) > len(list) && slices.Equal(list, remote[:len(list)])
	return extendsList && !slices.ContainsFunc(remote, isRename) && !slices.ContainsFunc(remote[len(list):], survives)
}

// withheld reports whether resolve has withheld a RENAME of a field, here or in another cluster.
//
// Such a field has the time of a RENAME as its Since, but does not have that RENAME's new name.
func (list Retirements) withheld(f Field) bool {
	first := sort.Search(len(list), func(i int) bool { return list[i].Next.Since >= f.Since })
	end := sort.Search(len(list), func(i int) bool { return list[i].Next.Since > f.Since })
	// Only a crafted list has many retirements with one timestamp.
	return end-first > MaxClusters ||
		slices.ContainsFunc(list[first:end], func(r Retirement) bool { return r.NewName != "" && r.NewName != f.Name })
}

// Append appends the encoding of r.
func (r Retirement) Append(dst []byte) []byte {
	dst = AppendColumn(dst, r.Column)
	dst = append(dst, byte(r.Role))
	dst = r.Incarnation.Append(dst)
	dst = unpack.AppendPrefixed(dst, r.NewName)
	return r.Next.Append(dst)
}

func decodeRetirement(d *unpack.Reader) Retirement {
	f := Field{Column: DecodeColumn(d), Role: Role(d.Byte()), Incarnation: DecodeIncarnation(d)}
	r := Retirement{f, d.PrefixedText(), DecodeIncarnation(d)}
	badName := r.NewName != "" && CheckColumnName(r.NewName) != nil
	dropsTimestamp := r.Role == RoleTime && r.NewName == ""
	if badName || dropsTimestamp || r.Next.Undropped {
		d.Invalid("invalid record of a dropped or renamed column")
	}
	return r
}

func appendNaming(dst []byte, s *Schema) []byte {
	dst = binary.AppendUvarint(dst, uint64(s.Naming.created))
	for _, f := range s.fields() {
		dst = binary.AppendVarint(binary.AppendUvarint(dst, uint64(f.Generation)), int64(f.Since-s.Naming.created))
	}
	dst = binary.AppendUvarint(dst, uint64(len(s.Naming.Retired)))
	for _, r := range s.Naming.Retired {
		dst = r.Append(dst)
	}
	return dst
}

// decodeNaming reads the naming of a schema whose columns and tags are complete.
func decodeNaming(d *unpack.Reader, s *Schema) {
	n := Naming{created: hlc.Timestamp(d.Uvarint())}
	for _, f := range s.fields() {
		n.set(f.Name, Incarnation{Generation: hlc.Timestamp(d.Uvarint()), Since: n.created + hlc.Timestamp(d.Varint())})
	}
	n.Retired = make(Retirements, d.Count(MaxRetirements, minColumnBytes+3))
	for i := range n.Retired {
		n.Retired[i] = decodeRetirement(d)
	}
	slices.SortFunc(n.Retired, byRetirement)
	n.Retired = slices.Compact(n.Retired)
	s.Naming = n
}
