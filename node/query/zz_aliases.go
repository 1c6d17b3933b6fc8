package query

import (
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/backup"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// These aliases remain until the callers import the new packages.

const Version = expr.ServerVersion
const SocketAddress = access.SocketAddress

type Session = access.Session
type PartialError = ingest.PartialError
type RestoreRequest = backup.RestoreRequest
type Service = backup.Service
type SummaryPage = backup.SummaryPage
type SummaryRequest = backup.SummaryRequest
