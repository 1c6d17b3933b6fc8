package vnode

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"
	"sort"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file tracks the names of columns and tags over time, so that clusters that are connected by
// a pipe can match them although each may add, drop and rename them.
//
// Clusters identify a column or tag by its name, its type and its incarnation (generation.go). A
// DROP or RENAME that pipes ship leaves a record, called a retirement. It applies to the columns
// that it covers, by the same rule as a table tombstone. A schema therefore describes all its
// changes, and two schemas can be merged in any order. See Schema.merge.

// naming records when the columns and tags of a schema got their names. It is immutable.
// See docs/internals/format/pipe.md.
type naming struct {
	created hlc.Timestamp          // when the schema was created
	later   map[string]incarnation // columns and tags that were added or renamed since
	retired retirements
}

// role distinguishes the timestamp, columns and tags.
type role uint8

const (
	roleTime role = iota
	roleColumn
	roleTag
)

// field is the timestamp, a column or a tag. A field without a name was dropped.
type field struct {
	sql.Column
	role role
	incarnation
}

// sameDefinition reports whether two fields differ at most in their incarnation and their text length.
func (f field) sameDefinition(o field) bool {
	return f.Name == o.Name && f.role == o.role && f.Type == o.Type && f.Scale == o.Scale && (f.Type != sql.TypeDecimal || f.Length == o.Length)
}

// retirement records a shared DROP or RENAME of a field.
type retirement struct {
	field             // as it was before
	to    string      // the new name; empty if it was dropped
	next  incarnation // under the new name; next.since is the time of the retirement
}

func (r retirement) covers(f field) bool {
	return r.sameDefinition(f) && tableTombstone{of: r.since, at: r.next.since}.covers(f.incarnation)
}

// retirements is a list sorted by time.
type retirements []retirement

// maxRetirements bounds the DROPs and RENAMEs of one table while it has pipes.
const maxRetirements = MaxColumns

// fields returns the timestamp, the columns and the tags, in that order.
func (s *Schema) fields() []field {
	list := make([]field, 0, len(s.all)+len(s.tags))
	for i, c := range slices.Concat(s.all, s.tags) {
		f := field{c, roleColumn, cmp.Or(s.naming.later[c.Name], incarnation{since: s.naming.created})}
		if i == 0 {
			f.role = roleTime
		} else if i >= len(s.all) {
			f.role = roleTag
		}
		list = append(list, f)
	}
	return list
}

// newest returns the largest HLC timestamp in n.
func (n naming) newest() hlc.Timestamp {
	newest := n.created
	for _, i := range n.later {
		newest = max(newest, i.since, i.generation)
	}
	if len(n.retired) > 0 {
		newest = max(newest, n.retired[len(n.retired)-1].next.since)
	}
	return newest
}

// set records the incarnation of a field, in a naming that is still being built.
func (n *naming) set(name string, i incarnation) {
	if name == "" || i == (incarnation{since: n.created}) {
		return
	}
	if n.later == nil {
		n.later = map[string]incarnation{}
	}
	n.later[name] = i
}

// namingAfter returns the naming of a schema after a valid alteration at the time now. If shared is
// true, a DROP or RENAME leaves a retirement.
func (s *Schema) namingAfter(x sql.Alteration, now hlc.Timestamp, shared bool) naming {
	if x.Action == sql.AlterModify {
		return s.naming
	}
	n, newName := naming{created: s.naming.created, retired: s.naming.retired}, x.NewName
	if x.Action == sql.AlterAdd {
		newName = x.Column.Name
	}
	next := incarnation{since: max(now, s.naming.newest()+1)}
	for _, r := range n.retired {
		if r.Name == newName {
			next.generation = r.next.since
		}
	}
	for _, f := range s.fields() {
		if f.Name != x.Column.Name {
			n.set(f.Name, f.incarnation)
		} else if shared {
			n.retired = append(slices.Clone(n.retired), retirement{f, newName, next})
		}
	}
	n.set(newName, next)
	return n
}

func byRetirement(a, b retirement) int {
	if a.next.since != b.next.since {
		return cmp.Compare(a.next.since, b.next.since)
	}
	return bytes.Compare(a.append(nil), b.append(nil))
}

// with returns the union of two lists.
func (list retirements) with(more retirements) retirements {
	all := slices.Concat(list, more)
	slices.SortFunc(all, byRetirement)
	return slices.Compact(all)
}

// follow applies the retirements to a field. The result has no name if the field was dropped.
// byName has the indexes of the retirements of each name. steps is the number that were examined.
func (list retirements) follow(f field, byName map[string][]int) (_ field, steps int) {
	for from := 0; ; {
		candidates := byName[f.Name]
		first, _ := slices.BinarySearch(candidates, from)
		n := slices.IndexFunc(candidates[first:], func(i int) bool { return list[i].covers(f) })
		if n < 0 {
			return f, steps + len(candidates) - first
		}
		i := candidates[first+n]
		f.Name, f.incarnation, from, steps = list[i].to, list[i].next, i+1, steps+n+1
	}
}

// resolve applies the retirements to all fields of one table. If a RENAME would give two fields
// the same name, it is withheld: the field keeps its name, and counts as named at the time of
// the RENAME. That can cause further collisions. After maxRounds or maxSteps, which bound the
// work for a crafted list, all fields keep their names.
func (list retirements) resolve(fields []field) []field {
	const maxRounds, maxSteps = 16, 1 << 18
	byName := map[string][]int{}
	for i := range list {
		byName[list[i].Name] = append(byName[list[i].Name], i)
	}
	fields, next := slices.Clone(fields), slices.Clone(fields)
	for round, total, again := 0, 0, len(list) > 0; again; round++ {
		again = false
		nameCounts := map[string]int{}
		for i, f := range fields {
			var steps int
			next[i], steps = list.follow(f, byName)
			if total += steps; round == maxRounds || total > maxSteps {
				return list.withholdAll(fields)
			}
			nameCounts[next[i].Name]++
		}
		for i, f := range next {
			if f.Name != "" && f.Name != fields[i].Name && nameCounts[f.Name] > 1 {
				fields[i].since, again = f.since, true
			}
		}
	}
	return next
}

// withholdAll changes fields so that no retirement covers them, and returns them.
func (list retirements) withholdAll(fields []field) []field {
	for i := range fields {
		fields[i].since = max(fields[i].since, list[len(list)-1].next.since)
	}
	return fields
}

// onlyDropsFollow reports whether another cluster's list continues this one with DROPs that
// leave no field of their name in kept, and has no RENAME. Such a DROP removes the same values
// in every cluster, whatever rows were in transit.
func (list retirements) onlyDropsFollow(remote retirements, kept []field) bool {
	isRename := func(r retirement) bool { return r.to != "" }
	places := indexByName(kept)
	survives := func(r retirement) bool {
		i, ok := places[r.Name]
		return ok && r.sameDefinition(kept[i])
	}
	return len(remote) > len(list) && slices.Equal(list, remote[:len(list)]) &&
		!slices.ContainsFunc(remote, isRename) && !slices.ContainsFunc(remote[len(list):], survives)
}

// withheld reports whether resolve has withheld a RENAME of a field, here or in another cluster.
func (list retirements) withheld(f field) bool {
	first := sort.Search(len(list), func(i int) bool { return list[i].next.since >= f.since })
	end := sort.Search(len(list), func(i int) bool { return list[i].next.since > f.since })
	// Only a crafted list has many retirements with one timestamp.
	return end-first > MaxClusters || slices.ContainsFunc(list[first:end], func(r retirement) bool { return r.to != "" && r.to != f.Name })
}

func (r retirement) append(dst []byte) []byte {
	return r.next.append(unpack.AppendPrefixed(r.incarnation.append(append(appendColumn(dst, r.Column), byte(r.role))), r.to))
}

func decodeRetirement(d *unpack.Reader) retirement {
	r := retirement{field{decodeColumn(d), role(d.Byte()), decodeIncarnation(d)}, d.PrefixedText(), decodeIncarnation(d)}
	if r.to != "" && checkColumnName(r.to) != nil || r.role == roleTime && r.to == "" || r.next.undropped {
		d.Invalid("invalid record of a dropped or renamed column")
	}
	return r
}

func appendNaming(dst []byte, s *Schema) []byte {
	dst = binary.AppendUvarint(dst, uint64(s.naming.created))
	for _, f := range s.fields() {
		dst = binary.AppendVarint(binary.AppendUvarint(dst, uint64(f.generation)), int64(f.since-s.naming.created))
	}
	dst = binary.AppendUvarint(dst, uint64(len(s.naming.retired)))
	for _, r := range s.naming.retired {
		dst = r.append(dst)
	}
	return dst
}

// decodeNaming reads the naming of a schema whose columns and tags are complete.
func decodeNaming(d *unpack.Reader, s *Schema) {
	n := naming{created: hlc.Timestamp(d.Uvarint())}
	for _, f := range s.fields() {
		n.set(f.Name, incarnation{generation: hlc.Timestamp(d.Uvarint()), since: n.created + hlc.Timestamp(d.Varint())})
	}
	n.retired = make(retirements, d.Count(maxRetirements, columnBytes+3))
	for i := range n.retired {
		n.retired[i] = decodeRetirement(d)
	}
	slices.SortFunc(n.retired, byRetirement)
	n.retired = slices.Compact(n.retired)
	s.naming = n
}

// MaxClusters limits the clusters that pipes connect, and so every list of clusters in a delivery.
const MaxClusters = 256
