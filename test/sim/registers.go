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
	stamp     hlc.Timestamp
	dedupFrom id.Index
	who       statementID
	register  uint8
	value     uint64
}

const commandBytes = 5*8 + 1

func (s *command) append(b []byte) []byte {
	for _, x := range [...]uint64{uint64(s.stamp), uint64(s.dedupFrom), s.who.boot, s.who.seq, s.value} {
		b = binary.LittleEndian.AppendUint64(b, x)
	}
	return append(b, s.register)
}

func commandOf(b []byte) command {
	word := func(i int) uint64 { return binary.LittleEndian.Uint64(b[8*i:]) }
	return command{
		stamp: hlc.Timestamp(word(0)), dedupFrom: id.Index(word(1)), who: statementID{word(2), word(3)},
		value: word(4), register: b[40],
	}
}

const (
	registersOfGroup = 2                // used by clients
	unseenRegister   = registersOfGroup // an extra register for scenarios; no client reads it
)

// outcome is the result of a statement's first execution: the value that it replaced.
type outcome struct {
	at  dedup.Position
	was uint64
}

func (o outcome) Place() dedup.Position { return o.at }

// dedupRecord is a stored record of the dedup window.
type firstOutcome struct {
	who     statementID
	stamp   hlc.Timestamp
	outcome outcome
}

// state is the content of a state machine. Everything up to the last checkpoint survives a crash.
// Each later entry may or may not survive, independently of the others.
type state struct {
	// the last entry with data, or the index of the installed snapshot; earlier entries may be
	// missing
	newest    id.Index
	stamp     hlc.Timestamp // the newest applied
	dedupFrom id.Index      // statement IDs in older entries are ignored
	registers [registersOfGroup + 1]register
	known     []firstOutcome
}

func (s *state) clone() state {
	c := *s
	c.known = slices.Clone(s.known)
	for i := range c.registers {
		c.registers[i] = slices.Clone(s.registers[i])
	}
	return c
}

// register lists the versions of one register by log index, starting with the one at the
// checkpoint. A replay may find later versions in the store and must not see them.
type register []written

type written struct {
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

func (v *register) write(x written) {
	if len(*v) == 0 {
		*v = append(*v, written{}) // the value at a checkpoint before the first write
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
	record *firstOutcome
}

// run executes one entry and returns its result. It behaves the same on every replica, even if the
// state already contains the effects of later entries.
func (r *replica) run(x core.Entry) outcome {
	st := commandOf(x.Data)
	place := dedup.Position(x.Index) << dedup.PlaceBits
	known := r.dedup.Contains(x.Index)
	e := effect{index: x.Index, command: st}
	var out outcome
	seen := false
	if st.who != (statementID{}) {
		out, seen = r.dedup.Seen(st.who, place, st.dedupFrom)
	}
	if !seen {
		if st.who != (statementID{}) {
			out = outcome{place, r.state.registers[st.register].before(x.Index)}
		}
		if st.who != (statementID{}) && !known {
			e.record = &firstOutcome{st.who, st.stamp, out}
		}
	} else {
		e.who = statementID{} // a duplicate has no effect
	}
	if x.Index > r.durable { // the values that earlier entries replaced are not kept
		r.group.checkOutcome(r, x.Index, out)
	}
	r.do(&e)
	r.recent = append(r.recent, e)
	r.replayed = x.Index
	return out
}

// applyEffect applies one effect to the state.
func (r *replica) do(e *effect) {
	s := &r.state
	s.newest, s.stamp, s.dedupFrom = max(s.newest, e.index), max(s.stamp, e.stamp), max(s.dedupFrom, e.dedupFrom)
	if e.who != (statementID{}) {
		s.registers[e.register].write(written{e.index, e.value})
	}
	if e.record != nil {
		s.known = append(s.known, *e.record)
		r.dedup.Add(e.record.stamp, e.record.who, e.record.outcome)
	}
}

// replayComplete reports whether the state matches a prefix of the log: no entry before the newest
// is missing, and no replay is in progress.
func (r *replica) settled() bool {
	return r.replayed >= r.holds || r.whole && r.replayed == 0
}

// checkpoint makes the state durable up to the last entry with data or, during a replay, up to the
// last replayed entry.
func (r *replica) checkpoint() {
	for _, gone := range r.dedup.Evict(r.forgettable, 1<<20) {
		r.state.known = slices.DeleteFunc(r.state.known, func(k firstOutcome) bool { return k.outcome.at.Index() == gone })
	}
	r.durable, r.forgettable = r.state.newest, r.state.dedupFrom
	if !r.settled() {
		r.durable, r.forgettable = r.replayed, 0
	}
	for i, v := range r.state.registers {
		r.state.registers[i] = v.from(r.durable)
	}
	r.durableState, r.recent = r.state.clone(), nil
	r.overtake(r.durable)
}

// reopen loads the state as a restart finds it: the checkpoint, and any later effects that
// happened to reach the disk.
func (r *replica) reopen() {
	r.load()
	all := r.host.cluster.chance(0.5)
	for i := range r.recent {
		if all || r.host.cluster.chance(0.5) {
			r.do(&r.recent[i])
		}
	}
	r.recent = nil
	r.opened()
}

// opened records the extent of the state before any entry is applied to it.
func (r *replica) opened() {
	r.holds, r.replayed, r.forgettable = r.state.newest, 0, 0
	r.whole = r.durable == r.holds
}

// load replaces the in-memory state with the durable state.
func (r *replica) load() {
	r.state = r.durableState.clone()
	r.dedup = dedup.New[statementID, outcome]()
	for i := range r.state.known {
		k := &r.state.known[i]
		r.dedup.Add(k.stamp, k.who, k.outcome)
	}
}

// encodeCommand returns the data of a new entry, with the leader's HLC timestamp.
func (r *replica) stamped(who statementID, register uint8, value uint64) []byte {
	h := r.host
	st := command{who: who, register: register, value: value}
	st.stamp = r.clock.Next(h.wall(), r.state.stamp)
	st.dedupFrom = max(r.state.dedupFrom, r.dedup.From(st.stamp))
	return st.append(make([]byte, 0, max(h.cluster.load.bytes, commandBytes)))[:max(h.cluster.load.bytes, commandBytes)]
}

// wallClock returns the host's wall clock in nanoseconds. Only HLC timestamps may depend on it.
func (h *host) wall() int64 {
	return 1_800_000_000_000_000_000 + int64(h.cluster.now+h.skew)
}
