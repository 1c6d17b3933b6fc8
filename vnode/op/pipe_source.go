package op

import (
	"encoding/binary"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file has the two statements that the source of a pipe writes to its own log. KindSetPipes
// records which outgoing pipes exist, and KindPin how much of the log each still needs. Both are
// proposed in vnode/pipes.go and executed by package apply.

// The modes of a KindSetPipes statement, stored in its first byte. The statement tells a vgroup
// whether its database has outgoing pipes, and so whether DROP, RENAME and DELETE are replicated.
const (
	// PipesSet is followed by the numbers of all outgoing pipes, possibly none. The vgroup stops
	// keeping log entries for any other pipe.
	PipesSet = 1
	// PipesExist says only that there is at least one, and releases no log. It is used if a DROP,
	// RENAME or DELETE reaches the leader before the full list does.
	PipesExist = 2
	// PipesResync is like PipesExist, and also makes all outgoing streams resync.
	PipesResync = 3
)

// AppendPin returns the body of a KindPin statement, which makes the replicas of a source vgroup keep
// the log that a pipe has yet to send.
//
//   - pipe is the number of the pipe.
//   - at is the last entry that the sink has confirmed; later entries are kept. Zero starts a resync,
//     and keeps the entries after this statement.
//   - mayHaveLost matters only if at is zero. It says that this vgroup may have lost rows, so its
//     incoming streams must resync too, to bring them back.
//   - senderState is the sender's own state, stored as opaque bytes so that a new leader can resume from it.
func AppendPin(pipe uint64, at Position, mayHaveLost bool, senderState []byte) []byte {
	return unpack.AppendPrefixed(unpack.AppendBool(at.Append(binary.AppendUvarint(nil, pipe)), mayHaveLost), senderState)
}
