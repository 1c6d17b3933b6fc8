package peer

import (
	"encoding/binary"
	"fmt"
	"math"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/mounts"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file encodes and decodes the messages in a frame (docs/internals/format/wire.md); frame.go
// adds the frame header and the encryption. The payload is a count followed by the messages. Each
// starts with its kind, group, sender and recipient. The decoder treats its input as untrusted.
//
// The limits depend on the connection: Beats carries votes and heartbeats, and Bulk carries log entries.

// MaxAppendBytes limits the total protobuf size of the entries in one Raft message. A single entry
// may exceed it. A message is never split, so this keeps it within the limits of a frame.
const MaxAppendBytes = 512 << 10

// Limits for the messages in one frame. Senders split frames far below them (conn.go). A receiver
// closes the connection if they are exceeded.
const (
	maxMessages = 1 << 16
	maxEntries  = 1 << 18 // total for all messages in a frame
	// maxBeats limits the messages in a Beats frame, which carries no entries. It protects an
	// arbitrator's memory from untrusted clusters. A correct sender never exceeds it, because
	// estimateSize counts at least 32 bytes per message. The parts of host heartbeats have the same limit.
	maxBeats = splitBeatsBytes / 32
)

// AppendMessages appends the wire form of msgs to dst (docs/internals/format/wire.md).
func AppendMessages(dst []byte, msgs []Message) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(msgs)))
	for i := range msgs {
		dst = appendMessage(dst, &msgs[i])
	}
	return dst
}

// DecodeMessages decodes the output of AppendMessages. It checks every length before it allocates.
// It omits messages of unknown kinds. The returned messages alias b.
func DecodeMessages(b []byte) ([]Message, error) { return decodeMessages(b, maxMessages, maxEntries) }

// EncodeFrames returns the payloads of the frames in which a connection of the class sends msgs.
// It lets the simulator use the wire format without a connection.
func EncodeFrames(msgs []Message, class Class) (payloads [][]byte) {
	for _, f := range splitFrames(msgs, class) {
		payloads = append(payloads, AppendMessages(nil, f.msgs))
	}
	return payloads
}

// DecodeFrame is like DecodeMessages, but applies the limits of class.
func DecodeFrame(b []byte, class Class) ([]Message, error) {
	if class == Beats {
		return decodeMessages(b, maxBeats, 0)
	}
	return DecodeMessages(b)
}

func decodeMessages(b []byte, limit uint64, entries int) ([]Message, error) {
	d := decoder{Reader: unpack.From(b), entriesLeft: entries, heartbeatsLeft: maxBeats}
	n := d.Count(limit, minMessageBytes)
	msgs := make([]Message, n)
	for i := range msgs {
		d.message(&msgs[i])
		if err := d.Err(); err != nil {
			return nil, fmt.Errorf("message %d of %d: %w", i+1, n, err)
		}
	}
	return slices.DeleteFunc(msgs, func(m Message) bool { return m.Kind == kindSkipped }), d.End()
}

// minMessageBytes is the encoded length of the shortest message, KindGoodbye.
const minMessageBytes = 4

func appendMessage(dst []byte, m *Message) []byte {
	dst = append(dst, byte(m.Kind))
	dst = binary.AppendUvarint(dst, uint64(m.Group))
	dst = binary.AppendUvarint(dst, uint64(m.From))
	dst = binary.AppendUvarint(dst, uint64(m.To))

	switch m.Kind {
	case KindRaft:
		return appendRaft(dst, m)
	case KindFeed:
		return appendFeed(dst, m.Feed)
	case KindAnswer:
		a := m.Answer
		dst = binary.AppendUvarint(dst, a.Seq)
		dst = binary.AppendUvarint(dst, uint64(a.Term))
		dst = binary.AppendUvarint(dst, uint64(a.Last))
		dst = binary.AppendUvarint(dst, a.Generation)
		return append(dst, bits(a.Reject))
	case KindRefusal:
		return append(dst, byte(m.Refusal))
	case KindHung, KindUnready:
		return binary.AppendUvarint(dst, uint64(m.Term))
	case KindCompact:
		return binary.AppendUvarint(dst, uint64(m.Index))
	case KindPosition:
		return binary.AppendUvarint(binary.AppendUvarint(dst, uint64(m.Term)), uint64(m.Index))
	case KindEnroll, KindEnrolled, KindRetire, KindRetired:
		return append(dst, m.Enroll.Witness[:]...)
	case KindRecoveryRequest:
		return appendRecoveryRequest(dst, m.RecoveryRequest)
	case KindRecoveryResponse:
		a := m.RecoveryResponse
		dst = append(append(dst, byte(a.Permission)), a.Directory[:]...)
		return binary.AppendUvarint(binary.AppendUvarint(dst, uint64(a.Dnode)), a.At)
	case KindPing, KindPong:
		return binary.AppendUvarint(binary.AppendUvarint(dst, uint64(m.Ping.At)), uint64(m.Ping.Election))
	case KindGoodbye, KindBeacon:
		return dst
	}

	// The remaining kinds have a length prefix, so that older versions can skip them.
	start := len(dst)
	dst = appendSizedBody(dst, m)
	var size [binary.MaxVarintLen64]byte
	return slices.Insert(dst, start, binary.AppendUvarint(size[:0], uint64(len(dst)-start))...)
}

// appendSizedBody appends the body, but not the length, of a kind whose body starts with its length.
func appendSizedBody(dst []byte, m *Message) []byte {
	switch m.Kind {
	case KindHostHeartbeat, KindHostHeartbeatAck:
		return appendHeartbeats(dst, m)
	case KindDiskResponse:
		return binary.AppendUvarint(dst, uint64(m.SyncTime))
	case KindProbe, KindProbeReply:
		dst = binary.AppendUvarint(dst, uint64(m.Ping.At))
		dst = binary.AppendUvarint(dst, uint64(m.SyncTime))
		return append(dst, make([]byte, m.PaddingBytes)...)
	case KindHostState:
		dst = binary.AppendUvarint(dst, uint64(m.State.SyncTime))
		return append(dst, byte(m.State.Disk), bits(m.State.Ahead))
	case KindVersion:
		return append(dst, m.Version...)
	case KindClusterName:
		return append(dst, m.ClusterName...)
	case KindAlerting:
		return append(dst, byte(m.Alerting))
	case KindStorage:
		return append(dst, byte(m.Storage))
	}
	panic(fmt.Sprintf("message of kind %d has no wire encoding", m.Kind))
}

func appendFeed(dst []byte, f *Feed) []byte {
	dst = append(dst, bits(f.BaseCommitted, f.Lease))
	for _, v := range [...]uint64{f.Seq, uint64(f.Term), uint64(f.Base), uint64(f.BaseTerm), uint64(f.Last), uint64(f.Commit)} {
		dst = binary.AppendUvarint(dst, v)
	}
	dst = binary.AppendUvarint(dst, uint64(len(f.Runs)))
	for _, r := range f.Runs {
		dst = binary.AppendUvarint(dst, uint64(r.First))
		dst = binary.AppendUvarint(dst, uint64(r.Term))
	}
	return dst
}

func appendRecoveryRequest(dst []byte, s *RecoveryRequest) []byte {
	dst = append(append(dst, bits(s.OthersLost)), s.Witness[:]...)
	dst = binary.AppendUvarint(binary.AppendUvarint(dst, uint64(s.Dnode)), s.At)
	dst = binary.AppendUvarint(dst, uint64(len(s.Replicas)))
	for _, x := range s.Replicas {
		dst = binary.AppendUvarint(dst, uint64(x.Group))
		dst = binary.AppendUvarint(dst, uint64(x.Replica))
	}
	return dst
}

// bits packs booleans into one byte, the first into the lowest bit.
func bits(flags ...bool) byte {
	var b byte
	for i, f := range flags {
		if f {
			b |= 1 << i
		}
	}
	return b
}

// decoder reads the messages of one frame. The Reader keeps the first error, so the methods return
// none and the caller checks Err after each message.
type decoder struct {
	unpack.Reader
	entriesLeft    int // number of further entries allowed in the frame
	heartbeatsLeft int // the same for the parts of host heartbeats
}

func (d *decoder) message(m *Message) {
	m.Kind = Kind(d.Byte())
	m.Group, m.From, m.To = d.group(), id.Replica(d.Uvarint()), id.Replica(d.Uvarint())

	switch m.Kind {
	case KindRaft:
		d.raft(m)
	case KindFeed:
		d.feed(m)
	case KindAnswer:
		m.Answer = &Answer{Seq: d.Uvarint(), Term: id.Term(d.Uvarint()), Last: id.Index(d.Uvarint()), Generation: d.Uvarint()}
		m.Answer.Reject = d.Flags(1) != 0
	case KindRefusal:
		m.Refusal = Refusal(d.Byte())
	case KindHung, KindUnready:
		m.Term = id.Term(d.Uvarint())
	case KindCompact:
		m.Index = id.Index(d.Uvarint())
	case KindPosition:
		m.Term, m.Index = id.Term(d.Uvarint()), id.Index(d.Uvarint())
	case KindEnroll, KindEnrolled, KindRetire, KindRetired:
		m.Enroll = new(Enroll)
		m.Enroll.Witness = d.uuid()
	case KindRecoveryRequest:
		m.RecoveryRequest = d.recoveryRequest()
	case KindRecoveryResponse:
		m.RecoveryResponse = &RecoveryResponse{Permission: Permission(d.Byte()), Directory: d.uuid(), Dnode: d.host(), At: d.Uvarint()}
	case KindPing, KindPong:
		m.Ping = Ping{At: d.duration(), Election: d.duration()}
	case KindGoodbye, KindBeacon:
	default:
		d.sizedBody(m)
	}
}

// kindSkipped marks a message of an unknown kind, until decodeMessages removes it.
const kindSkipped Kind = 0

// sizedBody decodes a body that starts with its length.
func (d *decoder) sizedBody(m *Message) {
	body := decoder{Reader: unpack.From(d.Prefixed()), heartbeatsLeft: d.heartbeatsLeft}

	switch m.Kind {
	case KindHostHeartbeat, KindHostHeartbeatAck:
		body.heartbeats(m)
	case KindDiskResponse:
		m.SyncTime = body.duration()
	case KindProbe, KindProbeReply:
		m.Ping.At = body.duration()
		m.SyncTime = body.duration()
		m.PaddingBytes = len(body.Bytes(uint64(len(body.Rest()))))
	case KindHostState:
		m.State = HostState{SyncTime: body.duration(), Disk: DiskCondition(body.Byte()), Ahead: body.Flags(1) != 0}
	case KindVersion:
		m.Version = string(body.Bytes(uint64(len(body.Rest()))))
	case KindClusterName:
		m.ClusterName = string(body.Bytes(uint64(len(body.Rest()))))
	case KindAlerting:
		m.Alerting = Alerting(body.Byte())
	case KindStorage:
		m.Storage = mounts.Storage(body.Byte())
	default:
		m.Kind = kindSkipped
		return
	}

	d.heartbeatsLeft = body.heartbeatsLeft
	d.Fail(body.End())
}

func (d *decoder) group() id.Group { return id.Group(d.UpTo(math.MaxUint32)) }

func (d *decoder) duration() time.Duration {
	v := d.Uvarint()
	if v > math.MaxInt64 {
		d.Fail(fmt.Errorf("duration of %d ns is out of range", v))
		return 0
	}
	return time.Duration(v)
}

func (d *decoder) host() id.Host { return id.Host(d.UpTo(math.MaxUint32)) }

func (d *decoder) uuid() (u id.UUID) {
	d.Fill(u[:])
	return u
}

func (d *decoder) recoveryRequest() *RecoveryRequest {
	s := &RecoveryRequest{OthersLost: d.Flags(1) != 0, Witness: d.uuid(), Dnode: d.host(), At: d.Uvarint()}
	if n := d.Count(maxMessages, 2); n > 0 {
		s.Replicas = make([]WitnessReplica, n)
		for i := range s.Replicas {
			s.Replicas[i] = WitnessReplica{Group: d.group(), Replica: id.Replica(d.Uvarint())}
		}
	}
	return s
}

// feed decodes and validates a Feed. A feed that is too long is not rejected here, so that the
// arbitrator can respond with TooLong (R11b in docs/internals/quorum.md).
func (d *decoder) feed(m *Message) {
	flags := d.Flags(2)
	f := &Feed{
		BaseCommitted: flags&1 != 0, Lease: flags&2 != 0,
		Seq: d.Uvarint(), Term: id.Term(d.Uvarint()), Base: id.Index(d.Uvarint()), BaseTerm: id.Term(d.Uvarint()),
		Last: id.Index(d.Uvarint()), Commit: id.Index(d.Uvarint()),
	}

	if n := d.Count(MaxFeedEntries, 2); n > 0 {
		f.Runs = make([]Run, n)
		for i := range f.Runs {
			f.Runs[i] = Run{First: id.Index(d.Uvarint()), Term: id.Term(d.Uvarint())}
		}
	}

	tooLong := f.Last > f.Base && f.Last-f.Base > MaxFeedEntries
	if d.Err() == nil && !tooLong {
		d.Fail(f.Check())
	}
	m.Feed = f
}

// Bits that mark the fields of a Raft message that are present. Absent fields are zero.
const (
	hasTerm = 1 << iota
	hasLogTerm
	hasIndex
	hasCommit
	hasVote
	hasRejectHint
	isReject
	hasContext
	hasSnapshot
	hasEntries
	hasLease
	hasFromTo         // From and To differ from those of the Message
	firstUnknownField // the lowest bit that this version rejects
)

// Bits of an entry's header byte. The two lowest hold the type. The others mark the fields that
// cannot be derived from the previous entry.
const (
	entryTypeMask        = 3
	entryHasIndex        = 4 // the index is not the previous one plus 1
	entryHasTerm         = 8 // the term differs from the previous one
	firstUnknownEntryBit = 16
)

// minEntryBytes is the encoded length of the shortest entry: the header byte and the data length.
const minEntryBytes = 2

// entryTypes is shared by all decoded entries, which are never modified.
var entryTypes = [...]*raftpb.EntryType{
	nil, // a nil type means EntryNormal
	raftpb.EntryConfChange.Enum(),
	raftpb.EntryConfChangeV2.Enum(),
}

// appendRaft appends the type of a Raft message, a 16-bit mask of the fields that are present, and
// those fields. Its two arrays must list the fields in the order of the mask's bits.
func appendRaft(dst []byte, m *Message) []byte {
	r := m.Raft
	numbers := [...]uint64{r.GetTerm(), r.GetLogTerm(), r.GetIndex(), r.GetCommit(), r.GetVote(), r.GetRejectHint()}
	fields := uint16(0)
	for i, v := range numbers {
		if v != 0 {
			fields |= 1 << i
		}
	}
	for i, present := range [...]bool{
		r.GetReject(), len(r.GetContext()) > 0, r.GetSnapshot() != nil, len(r.GetEntries()) > 0, m.Lease,
		r.GetFrom() != uint64(m.From) || r.GetTo() != uint64(m.To),
	} {
		if present {
			fields |= isReject << i
		}
	}

	dst = append(dst, byte(r.GetType()))
	dst = binary.LittleEndian.AppendUint16(dst, fields)
	for _, v := range numbers {
		if v != 0 {
			dst = binary.AppendUvarint(dst, v)
		}
	}

	if fields&hasFromTo != 0 {
		dst = binary.AppendUvarint(dst, r.GetFrom())
		dst = binary.AppendUvarint(dst, r.GetTo())
	}
	if fields&hasContext != 0 {
		dst = appendBytes(dst, r.GetContext())
	}
	if fields&hasSnapshot != 0 {
		dst = appendSnapshot(dst, r.GetSnapshot())
	}
	if fields&hasEntries != 0 {
		dst = appendEntries(dst, r)
	}
	return dst
}

func appendBytes(dst, b []byte) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(b))), b...)
}

// appendEntries appends a count and the entries of r. An entry omits its index and term if they
// follow from the previous entry or, for the first, from r.Index and r.LogTerm.
func appendEntries(dst []byte, r *raftpb.Message) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(r.GetEntries())))
	index, term := r.GetIndex(), r.GetLogTerm()
	for _, e := range r.GetEntries() {
		head := byte(e.GetType())
		index++
		if e.GetIndex() != index {
			head |= entryHasIndex
		}
		if e.GetTerm() != term {
			head |= entryHasTerm
		}

		dst = append(dst, head)
		if head&entryHasIndex != 0 {
			index = e.GetIndex()
			dst = binary.AppendUvarint(dst, index)
		}
		if head&entryHasTerm != 0 {
			term = e.GetTerm()
			dst = binary.AppendUvarint(dst, term)
		}
		dst = appendBytes(dst, e.GetData())
	}
	return dst
}

func appendSnapshot(dst []byte, s *raftpb.Snapshot) []byte {
	meta := s.GetMetadata()
	conf := meta.GetConfState()
	dst = binary.AppendUvarint(dst, meta.GetIndex())
	dst = binary.AppendUvarint(dst, meta.GetTerm())

	for _, ids := range [...][]uint64{conf.GetVoters(), conf.GetLearners(), conf.GetVotersOutgoing(), conf.GetLearnersNext()} {
		dst = binary.AppendUvarint(dst, uint64(len(ids)))
		for _, v := range ids {
			dst = binary.AppendUvarint(dst, v)
		}
	}
	dst = append(dst, bits(conf.GetAutoLeave()))
	return appendBytes(dst, s.GetData())
}

// raftMessage holds a Raft message and the targets of its pointer fields in one allocation.
type raftMessage struct {
	raftpb.Message
	kind    raftpb.MessageType
	numbers [6]uint64 // Term, LogTerm, Index, Commit, Vote, RejectHint
	fromTo  [2]uint64
}

// raft decodes the output of appendRaft into m.Raft and m.Lease.
func (d *decoder) raft(m *Message) {
	r := new(raftMessage)
	r.kind = raftpb.MessageType(d.Byte())
	if _, ok := raftpb.MessageType_name[int32(r.kind)]; !ok {
		d.Fail(fmt.Errorf("unknown Raft message %d", r.kind))
		return
	}

	fields := uint16(d.Byte()) | uint16(d.Byte())<<8
	if fields >= firstUnknownField {
		d.Fail(fmt.Errorf("unknown Raft fields 0x%04x", fields))
		return
	}

	r.Type = &r.kind
	for i, field := range [...]**uint64{&r.Term, &r.LogTerm, &r.Index, &r.Commit, &r.Vote, &r.RejectHint} {
		if fields&(1<<i) != 0 {
			r.numbers[i] = d.Uvarint()
			*field = &r.numbers[i]
		}
	}

	r.fromTo = [2]uint64{uint64(m.From), uint64(m.To)}
	if fields&hasFromTo != 0 {
		r.fromTo = [2]uint64{d.Uvarint(), d.Uvarint()}
	}
	r.From, r.To = &r.fromTo[0], &r.fromTo[1]

	if fields&isReject != 0 {
		r.Reject = new(true)
	}
	if fields&hasContext != 0 {
		r.Context = d.Bytes(d.Uvarint())
	}
	if fields&hasSnapshot != 0 {
		r.Snapshot = d.snapshot()
	}
	if fields&hasEntries != 0 {
		r.Entries = d.entriesOf(r.GetIndex(), r.GetLogTerm())
	}

	m.Lease = fields&hasLease != 0
	m.Raft = &r.Message
}

// entriesOf decodes the output of appendEntries with three allocations, regardless of its length.
// index and term are the Index and LogTerm of the message.
func (d *decoder) entriesOf(index, term uint64) []*raftpb.Entry {
	n := d.Count(uint64(d.entriesLeft), minEntryBytes)
	d.entriesLeft -= n

	entries := make([]*raftpb.Entry, n)
	values := make([]raftpb.Entry, n)
	numbers := make([]uint64, 2*n)

	for i := range entries {
		head := d.Byte()
		kind := head & entryTypeMask
		if head >= firstUnknownEntryBit || int(kind) >= len(entryTypes) {
			d.Fail(fmt.Errorf("invalid entry header 0x%02x", head))
		}

		index++
		if head&entryHasIndex != 0 {
			index = d.Uvarint()
		}
		if head&entryHasTerm != 0 {
			term = d.Uvarint()
		}
		data := d.Bytes(d.Uvarint())
		if d.Err() != nil {
			return nil
		}

		e, at := &values[i], numbers[2*i:2*i+2]
		at[0], at[1] = index, term
		e.Index, e.Term, e.Type, e.Data = &at[0], &at[1], entryTypes[kind], data
		entries[i] = e
	}
	return entries
}

func (d *decoder) snapshot() *raftpb.Snapshot {
	meta := &raftpb.SnapshotMetadata{Index: new(d.Uvarint()), Term: new(d.Uvarint())}
	conf := new(raftpb.ConfState)
	for _, ids := range [...]*[]uint64{&conf.Voters, &conf.Learners, &conf.VotersOutgoing, &conf.LearnersNext} {
		n := d.Count(maxMembers, 1)
		for range n {
			*ids = append(*ids, d.Uvarint())
		}
	}
	conf.AutoLeave = new(d.Flags(1) != 0)
	meta.ConfState = conf
	return &raftpb.Snapshot{Metadata: meta, Data: d.Bytes(d.Uvarint())}
}

// maxMembers bounds each list of replicas in a configuration.
const maxMembers = 64
