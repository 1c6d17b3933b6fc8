package meta

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

const testHash = "$argon2id$v=19$m=19456,t=2,p=1$AAAAAAAAAAAAAAAAAAAAAA$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"

var (
	uuidA = id.UUID{0xa}
	t0    = time.Date(2026, 11, 21, 8, 0, 0, 0, time.UTC)
)
