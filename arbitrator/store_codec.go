package arbitrator

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// This file encodes and decodes the objects of a Store (docs/internals/format/votes.md): its
// identity and start history, the clusters, the vote records and the survivors of forced
// recoveries. The WAL serves as a key-value store here. The key is a WAL group number, called a
// slot, and is unrelated to any Raft group. The value is that group's metadata, and is always
// rewritten as a whole. Decoding happens only in OpenStore, before the Store is shared.
//
// A survivor is the host that was last permitted to continue without the others. A run is a range
// of log entries with the same term. The generation counts the durable writes of vote records. Rules
// such as R25 are in docs/internals/quorum.md.

// The slot kinds, stored in the first byte of a slot's Meta.
const (
	slotIdentity byte = 1 // the format version, and the arbitrator's key and generation
	slotCluster  byte = 2 // one cluster's public keys and known hosts
	slotRecord   byte = 3 // the term, vote and log position for one Raft group
	slotStarts   byte = 4 // the arbitrator's start history
	slotSurvivor byte = 5 // the survivor of one cluster's forced recovery
)

// The versions of the format, kept in the identity. Only a store that has a former key uses the newer one.
const (
	storeVersion          = 2
	storeVersionFormerKey = 3
)

func (s *Store) identityOp() wal.Op {
	version, formerKey := byte(storeVersion), []byte(nil)
	if s.formerKey != (peer.Key{}) {
		version, formerKey = storeVersionFormerKey, s.formerKey[:]
	}

	b := append([]byte{slotIdentity, version}, s.key[:]...)
	b = binary.LittleEndian.AppendUint64(b, s.generation)
	return wal.Op{Group: identitySlot, Meta: append(b, formerKey...)}
}

func appendCluster(b []byte, c id.Cluster, k *knownCluster) []byte {
	b = append(b, slotCluster)
	b = binary.LittleEndian.AppendUint64(b, uint64(c))
	keys := k.newest()
	b = binary.AppendUvarint(b, uint64(keys.SecretVersion))
	b = append(append(b, keys.Newest[:]...), keys.Former[:]...)

	b = binary.AppendUvarint(b, uint64(len(k.hosts)))
	for _, host := range slices.Sorted(maps.Keys(k.hosts)) {
		m := k.hosts[host]
		b = binary.AppendUvarint(b, uint64(host))
		b = append(b, m.UUID[:]...)
		b = append(b, byte(len(m.Addr)))
		b = append(b, m.Addr...)
		b = binary.AppendUvarint(b, m.Seen.Boot)
		b = binary.LittleEndian.AppendUint64(b, m.Seen.Nonce)
		b = binary.AppendUvarint(b, m.Seen.Sequence)
		b = binary.AppendUvarint(b, m.Seen.Highest)
	}
	return b
}

func appendStarts(b []byte, l *peer.Lineage) []byte {
	return peer.AppendLineage(append(b, slotStarts), l)
}

func appendSurvivor(b []byte, x *Survivor) []byte {
	flags := byte(0)
	if x.Expired {
		flags |= survivorExpired
	}
	b = binary.LittleEndian.AppendUint64(append(b, slotSurvivor, flags), uint64(x.Cluster))
	b = append(append(b, x.Directory[:]...), x.Superseded[:]...)
	return binary.AppendUvarint(binary.AppendUvarint(b, uint64(x.Dnode)), x.At)
}

// Flags of a survivor.
const survivorExpired = 1 // a replica has been enrolled since, which ends the permission

// Flags of a record.
const (
	recordTainted = 1 // it is behind its own acknowledgements, and no longer votes (R25)
	recordRetired = 2 // a tombstone: the replica ID is never enrolled again (R24)
	recordRange   = 4 // the range tombstone of a forgotten cluster (R54)
)

func appendRecord(b []byte, r *Record) []byte {
	flags := byte(0)
	if r.Tainted {
		flags |= recordTainted
	}
	if r.Retired {
		flags |= recordRetired
	}
	if r.Range {
		flags |= recordRange
	}

	b = append(b, slotRecord, flags)
	b = binary.LittleEndian.AppendUint64(b, uint64(r.Cluster))
	for _, v := range [...]uint64{
		uint64(r.Group), uint64(r.Replica), uint64(r.Term), uint64(r.Vote), uint64(r.Commit), uint64(r.CommitTerm),
		uint64(r.Last), uint64(len(r.Runs)),
	} {
		b = binary.AppendUvarint(b, v)
	}

	for _, run := range r.Runs {
		b = binary.AppendUvarint(b, uint64(run.First))
		b = binary.AppendUvarint(b, uint64(run.Term))
	}
	return b
}

// read decodes one slot into s.
func (s *Store) read(slot id.Group, meta []byte) error {
	d := metaReader{unpack.From(meta)}
	switch kind := d.Byte(); kind {
	case slotIdentity:
		version := d.Byte()
		if version != storeVersion && version != storeVersionFormerKey && d.Err() == nil {
			return fmt.Errorf("unsupported format %d (expected %d or %d)", version, storeVersion, storeVersionFormerKey)
		}
		d.Fill(s.key[:])
		s.uuid = s.key.UUID()
		s.generation = d.Uint64()
		if version == storeVersionFormerKey {
			d.Fill(s.formerKey[:])
		}

	case slotCluster:
		c, k := d.cluster()
		k.slot = slot
		s.mu.clusters[c] = k

	case slotRecord:
		rec := d.record()
		d.Fail(rec.Check())
		if _, duplicate := s.slots[rec.Key]; duplicate {
			d.Fail(fmt.Errorf("group %d of cluster %d has two records", rec.Group, rec.Cluster))
		}
		s.slots[rec.Key] = slot
		s.records = append(s.records, rec)

	case slotSurvivor:
		x := d.survivor()
		if _, duplicate := s.slots[Key{Cluster: x.Cluster}]; duplicate {
			d.Fail(fmt.Errorf("cluster %d has two survivors", x.Cluster))
		}
		s.slots[Key{Cluster: x.Cluster}] = slot
		s.survivors = append(s.survivors, x)

	case slotStarts:
		var err error
		if s.starts, err = peer.DecodeLineage(d.Rest()); err != nil || s.startsSlot != 0 {
			return cmp.Or(err, errors.New("duplicate start history"))
		}
		s.startsSlot = slot
		return nil

	default:
		d.Fail(fmt.Errorf("unknown kind %d", kind))
	}
	return d.End()
}

// metaReader decodes the contents of a slot.
type metaReader struct{ unpack.Reader }

func (d *metaReader) cluster() (id.Cluster, *knownCluster) {
	c := id.Cluster(d.Uint64())
	k := &knownCluster{hosts: make(map[id.Host]KnownHost)}
	k.keys.SecretVersion = uint32(min(d.Uvarint(), math.MaxUint32))
	d.Fill(k.keys.Newest[:])
	d.Fill(k.keys.Former[:])

	// A host takes at least 29 bytes: a UUID (16), a nonce (8), an address length and four varints.
	for range d.Count(maxHostsPerCluster, 29) {
		host := id.Host(d.Uvarint())
		var m KnownHost
		d.Fill(m.UUID[:])
		m.Addr = string(d.Bytes(uint64(d.Byte())))
		m.Seen.Boot, m.Seen.Nonce = d.Uvarint(), d.Uint64()
		m.Seen.Sequence, m.Seen.Highest = d.Uvarint(), d.Uvarint()
		k.hosts[host] = m
	}
	return c, k
}

func (d *metaReader) survivor() Survivor {
	s := Survivor{Expired: d.Flags(1)&survivorExpired != 0, Cluster: id.Cluster(d.Uint64())}
	d.Fill(s.Directory[:])
	d.Fill(s.Superseded[:])
	s.Dnode, s.At = id.Host(d.Uvarint()), d.Uvarint()
	return s
}

func (d *metaReader) record() Record {
	flags := d.Flags(3)
	r := Record{
		Key:     Key{Cluster: id.Cluster(d.Uint64())},
		Tainted: flags&recordTainted != 0, Retired: flags&recordRetired != 0, Range: flags&recordRange != 0,
	}
	r.Group, r.Replica = id.Group(d.Uvarint()), id.Replica(d.Uvarint())
	r.Term, r.Vote = id.Term(d.Uvarint()), id.Replica(d.Uvarint())
	r.Commit, r.CommitTerm, r.Last = id.Index(d.Uvarint()), id.Term(d.Uvarint()), id.Index(d.Uvarint())

	if n := d.Count(recordRuns, 2); n > 0 {
		r.Runs = make([]peer.Run, n)
		for i := range r.Runs {
			r.Runs[i] = peer.Run{First: id.Index(d.Uvarint()), Term: id.Term(d.Uvarint())}
		}
	}
	return r
}
