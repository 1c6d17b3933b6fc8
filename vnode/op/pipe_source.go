package op

import (
	"encoding/binary"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// A pipe replicates a database from a source cluster to a sink. A source vgroup tracks its outgoing
// pipes with two kinds of statement in its own log. This file defines their bodies:
//
//	kind           records                            body
//	KindSetPipes   which outgoing pipes exist         starts with one of the three modes below
//	KindPin        the log that a pipe still needs    see AppendPin
//
// Package apply decodes and executes both, and owns the resulting state (apply.PipeState).

// The modes of a KindSetPipes statement, stored in its first byte. The statement tells a vgroup
// whether its database has outgoing pipes, and so whether DROP, RENAME and DELETE are replicated.
const (
	// PipesSet is followed by the numbers of all outgoing pipes, possibly none. The vgroup stops
	// keeping log entries for any other pipe.
	PipesSet = 1
	// PipesNonEmpty records that an outgoing pipe exists, without listing any, and releases no
	// log entries. A leader proposes it before a DROP, RENAME or DELETE if the metadata has a pipe
	// but the log records none yet. That statement would otherwise not be replicated.
	PipesNonEmpty = 2
	// PipesResync is like PipesNonEmpty, and also makes all outgoing streams resync.
	PipesResync = 3
)

// AppendPin returns the body of a KindPin statement, which makes the replicas of a source vgroup keep
// the log that a pipe has yet to send.
//
//   - pipe is the number of the pipe.
//   - at is the last entry that the sink has confirmed; later entries are kept. Zero starts a resync,
//     and keeps the entries after this statement.
//   - mayHaveLostEntries matters only if at is zero. It says that this vgroup may have lost log
//     entries. The pipes into this vgroup then resync too, so that other clusters send the rows back.
//   - senderState is the sender's own state, stored as opaque bytes so that a new leader can resume from it.
func AppendPin(pipe uint64, at Position, mayHaveLostEntries bool, senderState []byte) []byte {
	return unpack.AppendPrefixed(unpack.AppendBool(at.Append(binary.AppendUvarint(nil, pipe)), mayHaveLostEntries), senderState)
}
