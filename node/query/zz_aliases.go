package query

import (
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// These aliases remain until the callers import the new packages.

const Version = expr.ServerVersion
const SocketAddress = access.SocketAddress

type Session = access.Session
type PartialError = ingest.PartialError
