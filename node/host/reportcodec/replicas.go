package reportcodec

import (
	"encoding/binary"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

// This file packs the fields of a report that have an element for each replica: Groups and
// Quota.CatalogBytes. A change of their layout needs a new Format.

// The smallest encodings of list elements. They limit what a message can make the decoder allocate.
const (
	minGroupBytes   = 44
	minMemberBytes  = 23
	minCatalogBytes = 2
)

// withoutReplicas returns r without the fields that appendReplicas encodes.
func withoutReplicas(r plan.Report) plan.Report {
	r.Groups, r.Quota.CatalogBytes = nil, nil
	return r
}

func appendReplicas(b []byte, r *plan.Report) []byte {
	b = slices.Grow(b, len(r.Groups)*(minGroupBytes+4*minMemberBytes)) // an estimate
	b = appendNumbers(b, uint64(len(r.Groups)))
	for i := range r.Groups {
		b = appendGroup(b, &r.Groups[i])
	}
	sizes := r.Quota.CatalogBytes
	b = appendNumbers(b, uint64(len(sizes)))
	for _, g := range slices.Sorted(maps.Keys(sizes)) {
		b = appendNumbers(b, uint64(g), uint64(sizes[g]))
	}
	return appendProgress(b, r.Groups)
}

func readReplicas(in *unpack.Reader, r *plan.Report) {
	r.Groups = readList(in, minGroupBytes, readGroup)
	if n := in.ListLen(minCatalogBytes); n > 0 {
		r.Quota.CatalogBytes = make(map[id.Group]int64, n)
		for range n {
			g := id.Group(in.UpTo(math.MaxUint32))
			r.Quota.CatalogBytes[g] = int64(in.Uvarint())
		}
	}
	readProgress(in, r.Groups)
}

func appendProgress(b []byte, groups []plan.GroupReport) []byte {
	for i := range groups {
		b = appendNumbers(b, uint64(groups[i].OneCopyAge), groups[i].OneCopyBytes)
		b = unpack.AppendBool(b, groups[i].Changing)
		b = unpack.AppendBool(b, groups[i].Behind)
	}
	return b
}

func readProgress(in *unpack.Reader, groups []plan.GroupReport) {
	for i := range groups {
		groups[i].OneCopyAge = time.Duration(in.Uvarint())
		groups[i].OneCopyBytes = in.Uvarint()
		groups[i].Changing = readBool(in)
		groups[i].Behind = readBool(in)
	}
}

func appendGroup(b []byte, g *plan.GroupReport) []byte {
	b = appendStatus(b, &g.Status)
	b = appendNumbers(b, g.Epoch, uint64(g.Tables), uint64(g.FailedEntry))
	b = appendNumbers(b, g.Bytes, g.WrittenPerSecond, uint64(g.Watched))
	b = unpack.AppendPrefixed(b, g.Fault)
	s := &g.Shipped
	b = appendNumbers(b, uint64(s.Pass), uint64(s.Done), uint64(s.Tables))
	b = appendNumbers(b, uint64(s.Bytes), s.Round, uint64(s.Took))
	return unpack.AppendPrefixed(unpack.AppendBool(b, s.Final), s.Fault)
}

func readGroup(in *unpack.Reader, g *plan.GroupReport) {
	readStatus(in, &g.Status)
	g.Epoch, g.Tables, g.FailedEntry = in.Uvarint(), int64(in.Uvarint()), id.Index(in.Uvarint())
	g.Bytes, g.WrittenPerSecond, g.Watched = in.Uvarint(), in.Uvarint(), time.Duration(in.Uvarint())
	g.Fault = in.PrefixedText()
	s := &g.Shipped
	s.Pass, s.Done, s.Tables = int(in.Uvarint()), int64(in.Uvarint()), int64(in.Uvarint())
	s.Bytes, s.Round, s.Took = int64(in.Uvarint()), in.Uvarint(), time.Duration(in.Uvarint())
	s.Final, s.Fault = readBool(in), in.PrefixedText()
}

func appendStatus(b []byte, s *consensus.Status) []byte {
	b = append(b, s.Leader[:]...)
	b = appendNumbers(b, uint64(s.Group), uint64(s.Self), uint64(s.Term))
	b = appendNumbers(b, uint64(s.Applied), uint64(s.Last), uint64(s.Unanswered))
	b = append(b, byte(s.Role), byte(s.Mode), byte(s.Refusal))
	b = appendNumbers(b, uint64(s.Arbitrator))
	b = unpack.AppendBool(unpack.AppendBool(b, s.Formed), s.Blocked)
	b = appendNumbers(b, uint64(len(s.Members)))
	for i := range s.Members {
		b = appendMember(b, &s.Members[i])
	}
	return b
}

func readStatus(in *unpack.Reader, s *consensus.Status) {
	in.Fill(s.Leader[:])
	s.Group, s.Self, s.Term = id.Group(in.UpTo(math.MaxUint32)), id.Replica(in.Uvarint()), id.Term(in.Uvarint())
	s.Applied, s.Last, s.Unanswered = id.Index(in.Uvarint()), id.Index(in.Uvarint()), time.Duration(in.Uvarint())
	s.Role, s.Mode, s.Refusal = consensus.Role(in.Byte()), consensus.Mode(in.Byte()), peer.Refusal(in.Byte())
	s.Arbitrator = consensus.ArbitratorState(in.UpTo(uint64(consensus.ArbitratorEngaged)))
	s.Formed, s.Blocked = readBool(in), readBool(in)
	s.Members = readList(in, minMemberBytes, readMember)
}

func appendMember(b []byte, m *consensus.MemberStatus) []byte {
	b = append(b, m.UUID[:]...)
	b = appendNumbers(b, uint64(m.Replica), uint64(m.Match), m.CopyBytes, m.CopyDone)
	b = append(b, byte(m.Role))
	return unpack.AppendBool(unpack.AppendBool(b, m.Witness), m.Learner)
}

func readMember(in *unpack.Reader, m *consensus.MemberStatus) {
	in.Fill(m.UUID[:])
	m.Replica, m.Match, m.CopyBytes, m.CopyDone = id.Replica(in.Uvarint()), id.Index(in.Uvarint()), in.Uvarint(), in.Uvarint()
	m.Role = consensus.Role(in.Byte())
	m.Witness, m.Learner = readBool(in), readBool(in)
}

func appendNumbers(b []byte, numbers ...uint64) []byte {
	for _, n := range numbers {
		b = binary.AppendUvarint(b, n)
	}
	return b
}

func readBool(in *unpack.Reader) bool { return in.Flags(1) != 0 }

// readList reads a count and that many elements of at least minBytes each. An empty list is nil.
func readList[T any](in *unpack.Reader, minBytes uint64, read func(*unpack.Reader, *T)) []T {
	n := in.ListLen(minBytes)
	if n == 0 {
		return nil
	}
	list := make([]T, n)
	for i := range list {
		read(in, &list[i])
	}
	return list
}
