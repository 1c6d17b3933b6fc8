package query

import (
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/query/expr"
)

// These aliases remain until the callers import the new packages.

const Version = expr.ServerVersion

type Session = access.Session
