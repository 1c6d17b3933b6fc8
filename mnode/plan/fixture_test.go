package plan

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

const testHash = "$argon2id$v=19$m=19456,t=2,p=1$AAAAAAAAAAAAAAAAAAAAAA$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"

var (
	uuidA = id.UUID{0xa}
	uuidB = id.UUID{0xb}
	uuidC = id.UUID{0xc}
	uuidW = id.UUID{0xee}
	t0    = time.Date(2026, 11, 21, 8, 0, 0, 0, time.UTC)
)

// applyCommand applies c to v without advancing its log position.
func applyCommand(c command.Command, v *meta.View, now time.Time) meta.Result {
	return command.Envelope{At: now, Command: c}.Apply(v, v.Index, v.Term)
}
