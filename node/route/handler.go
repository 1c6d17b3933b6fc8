package route

import (
	"context"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/host"
	"github.com/tarbitrator/tarbitrator/node/outcome"
)

// This file is the leader's side of a forwarded request: it turns a Part or an error into a
// response that fits into one message. It keeps no state.

// MaxResponseBytes bounds a handler's response, leaving 1 KiB of the message for the forwarding layer.
const MaxResponseBytes = peer.MaxBody - 1<<10

var errResponseTooLarge = &sql.Error{Code: sql.CodeInvalid, Text: "Invalid parameters: the result of one vgroup exceeds 32 MiB: " +
	"narrow the statement with LIKE or WHERE, or split the database with ALTER DATABASE ... VGROUPS"}

// PartHandler adapts run to a host.Handler. It encodes the part, replaces an oversized aggregate
// with a request to split it, and gives rejections their client error codes.
func PartHandler(run func(context.Context, id.Group, []byte) (*Part, error)) host.Handler {
	return func(ctx context.Context, _ id.UUID, g id.Group, body []byte) ([]byte, error) {
		p, err := run(ctx, g, body)
		var response []byte
		if err == nil {
			if response = p.Encode(); len(response) > MaxResponseBytes && p.HasAggregates {
				response = p.splitRequest().Encode()
			} else if len(response) > MaxResponseBytes {
				return nil, errResponseTooLarge
			}
		}
		if err != nil && outcome.Of(err) == outcome.Refused {
			err = outcome.Coded(err)
		}
		return response, err
	}
}
