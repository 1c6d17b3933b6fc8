package main

import (
	"encoding/binary"
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/dedup"
)

// This file implements the state machine of every group: a few registers and the product's dedup
// window of recently executed statements (R46). A statement writes a new value to a register and
// returns the previous one, so the results reveal whether it took effect exactly once.

// statementID identifies a statement of a gateway. The zero value means no ID.
type statementID struct{ boot, seq uint64 }

// command is the content of a log entry. Like a vnode's, it has the leader's HLC timestamp, the
// first index of the dedup window, the statement ID and the operation.
type command struct {
	timestamp hlc.Timestamp
	dedupFrom id.Index
	stmtID    statementID
	register  uint8
	value     uint64
}

const commandBytes = 5*8 + 1

func (s *command) append(b []byte) []byte {
	for _, x := range [...]uint64{uint64(s.timestamp), uint64(s.dedupFrom), s.stmtID.boot, s.stmtID.seq, s.value} {
		b = binary.LittleEndian.AppendUint64(b, x)
	}
	return append(b, s.register)
}

func decodeCommand(b []byte) command {
	word := func(i int) uint64 { return binary.LittleEndian.Uint64(b[8*i:]) }
	return command{
		timestamp: hlc.Timestamp(word(0)), dedupFrom: id.Index(word(1)), stmtID: statementID{word(2), word(3)},
		value: word(4), register: b[40],
	}
}

const (
	registersPerGroup = 2                 // used by clients
	scriptRegister    = registersPerGroup // an extra register for scenarios; no client reads it
)

// outcome is the result of a statement's first execution: the value that it replaced.
type outcome struct {
	at       dedup.Position
	previous uint64
}

func (o outcome) Place() dedup.Position { return o.at }

// dedupRecord is a stored record of the dedup window.
type dedupRecord struct {
	stmtID    statementID
	timestamp hlc.Timestamp
	outcome   outcome
}

// state is the content of a state machine. Everything up to the last checkpoint survives a crash.
// Each later entry may or may not survive, independently of the others.
type state struct {
	// the last entry with data, or the index of the installed snapshot; earlier entries may be
	// missing
	newest       id.Index
	timestamp    hlc.Timestamp // the newest applied
	dedupFrom    id.Index      // statement IDs in older entries are ignored
	registers    [registersPerGroup + 1]register
	dedupRecords []dedupRecord
}

func (s *state) clone() state {
	c := *s
	c.dedupRecords = slices.Clone(s.dedupRecords)
	for i := range c.registers {
		c.registers[i] = slices.Clone(s.registers[i])
	}
	return c
}

// register lists the versions of one register by log index, starting with the one at the
// checkpoint. A replay may find later versions in the store and must not see them.
type register []registerVersion

type registerVersion struct {
	index id.Index
	value uint64
}

// before returns the value of the register just before entry i.
func (v register) before(i id.Index) uint64 {
	for n := len(v) - 1; n >= 0; n-- {
		if v[n].index < i {
			return v[n].value
		}
	}
	return 0
}

func (v *register) write(x registerVersion) {
	if len(*v) == 0 {
		*v = append(*v, registerVersion{}) // the value at a checkpoint before the first write
	}
	at := len(*v)
	for at > 0 && (*v)[at-1].index >= x.index {
		at--
	}
	if at < len(*v) && ((*v)[at].index == x.index || at == 0) { // already present, or superseded by a checkpointed version
		return
	}
	*v = slices.Insert(*v, at, x)
}

// from returns the versions that are needed to read the register after entry i.
func (v register) from(i id.Index) register {
	for n := len(v) - 1; n > 0; n-- {
		if v[n].index <= i {
			return v[n:]
		}
	}
	return v
}

// last returns the current value.
func (v register) last() uint64 { return v.before(1 << 62) }

// effect is the change that one entry made to the state.
type effect struct {
	index id.Index
	command
	record *dedupRecord
}

// run executes one entry and returns its result. It behaves the same on every replica, even if the
// state already contains the effects of later entries.
func (r *replica) run(x core.Entry) outcome {
	st := decodeCommand(x.Data)
	place := dedup.Position(x.Index) << dedup.PositionBits
	known := r.dedup.Contains(x.Index)
	e := effect{index: x.Index, command: st}
	var out outcome
	seen := false
	if st.stmtID != (statementID{}) {
		out, seen = r.dedup.Seen(st.stmtID, place, st.dedupFrom)
	}
	if !seen {
		if st.stmtID != (statementID{}) {
			out = outcome{place, r.state.registers[st.register].before(x.Index)}
		}
		if st.stmtID != (statementID{}) && !known {
			e.record = &dedupRecord{st.stmtID, st.timestamp, out}
		}
	} else {
		e.stmtID = statementID{} // a duplicate has no effect
	}
	if x.Index > r.durable { // the values that earlier entries replaced are not kept
		r.group.checkOutcome(r, x.Index, out)
	}
	r.applyEffect(&e)
	r.recent = append(r.recent, e)
	r.replayed = x.Index
	return out
}

// applyEffect applies one effect to the state.
func (r *replica) applyEffect(e *effect) {
	s := &r.state
	s.newest, s.timestamp, s.dedupFrom = max(s.newest, e.index), max(s.timestamp, e.timestamp), max(s.dedupFrom, e.dedupFrom)
	if e.stmtID != (statementID{}) {
		s.registers[e.register].write(registerVersion{e.index, e.value})
	}
	if e.record != nil {
		s.dedupRecords = append(s.dedupRecords, *e.record)
		r.dedup.Add(e.record.timestamp, e.record.stmtID, e.record.outcome)
	}
}

// replayComplete reports whether the state matches a prefix of the log: no entry before the newest
// is missing, and no replay is in progress.
func (r *replica) replayComplete() bool {
	return r.replayed >= r.openedAt || r.openedComplete && r.replayed == 0
}

// checkpoint makes the state durable up to the last entry with data or, during a replay, up to the
// last replayed entry.
func (r *replica) checkpoint() {
	for _, gone := range r.dedup.Evict(r.evictBefore, 1<<20) {
		r.state.dedupRecords = slices.DeleteFunc(r.state.dedupRecords, func(k dedupRecord) bool { return k.outcome.at.Index() == gone })
	}
	r.durable, r.evictBefore = r.state.newest, r.state.dedupFrom
	if !r.replayComplete() {
		r.durable, r.evictBefore = r.replayed, 0
	}
	for i, v := range r.state.registers {
		r.state.registers[i] = v.from(r.durable)
	}
	r.durableState, r.recent = r.state.clone(), nil
	r.discardSnapshots(r.durable)
}

// reopen loads the state as a restart finds it: the checkpoint, and any later effects that
// happened to reach the disk.
func (r *replica) reopen() {
	r.load()
	all := r.host.cluster.chance(0.5)
	for i := range r.recent {
		if all || r.host.cluster.chance(0.5) {
			r.applyEffect(&r.recent[i])
		}
	}
	r.recent = nil
	r.opened()
}

// opened records the extent of the state before any entry is applied to it.
func (r *replica) opened() {
	r.openedAt, r.replayed, r.evictBefore = r.state.newest, 0, 0
	r.openedComplete = r.durable == r.openedAt
}

// load replaces the in-memory state with the durable state.
func (r *replica) load() {
	r.state = r.durableState.clone()
	r.dedup = dedup.New[statementID, outcome]()
	for i := range r.state.dedupRecords {
		k := &r.state.dedupRecords[i]
		r.dedup.Add(k.timestamp, k.stmtID, k.outcome)
	}
}

// encodeCommand returns the data of a new entry, with the leader's HLC timestamp.
func (r *replica) encodeCommand(stmtID statementID, register uint8, value uint64) []byte {
	h := r.host
	st := command{stmtID: stmtID, register: register, value: value}
	st.timestamp = r.clock.Next(h.wallClock(), r.state.timestamp)
	st.dedupFrom = max(r.state.dedupFrom, r.dedup.From(st.timestamp))
	return st.append(make([]byte, 0, max(h.cluster.load.bytes, commandBytes)))[:max(h.cluster.load.bytes, commandBytes)]
}

// wallClock returns the host's wall clock in nanoseconds. Only HLC timestamps may depend on it.
func (h *host) wallClock() int64 {
	return 1_800_000_000_000_000_000 + int64(h.cluster.now+h.skew)
}
