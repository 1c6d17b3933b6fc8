package route

import (
	"context"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file builds the response of a vgroup's leader to a request that another host has forwarded.
// A vgroup is one shard of a database, and a Part is its share of a statement's result: rows,
// or a count of the rows written. AskHost reads such a response. The file keeps no state.
//
// Invariant: an encoded Part is sent only if it fits into one message. It is never truncated.

// MaxResponseBytes bounds a handler's response, leaving 1 KiB of the message for the forwarding layer.
const MaxResponseBytes = peer.MaxBody - 1<<10

// errResponseTooLarge suggests more vgroups because each then holds fewer tables and returns less.
var errResponseTooLarge = &sql.Error{Code: errcode.Invalid, Text: "Invalid parameters: the result of one vgroup exceeds 32 MiB: " +
	"narrow the statement with LIKE or WHERE, or split the database with ALTER DATABASE ... VGROUPS"}

// PartHandler returns an RPC handler that calls run with the vgroup and the body of a request.
// The response depends on what run returns:
//
//	a Part within MaxResponseBytes   the encoded Part
//	a larger Part                    errResponseTooLarge
//	an error that no retry can fix   the error code and text for the client
//	any other error                  that error, which tells the sender how it may retry
//
// A Page is handled like a Part.
func PartHandler[P interface{ Encode() []byte }](run func(context.Context, id.Group, []byte) (P, error)) rpc.Handler {
	return func(ctx context.Context, _ id.UUID, g id.Group, body []byte) ([]byte, error) {
		p, err := run(ctx, g, body)
		var response []byte
		if err == nil {
			response = p.Encode()
			if len(response) > MaxResponseBytes {
				return nil, errResponseTooLarge
			}
		}
		if err != nil && outcome.Of(err) == outcome.Refused {
			err = outcome.Coded(err)
		}
		return response, err
	}
}

// AskHost calls a method on another host, and returns the rows of the response.
func AskHost[Request any](
	ctx context.Context, ask rpc.AskFunc, host id.UUID, method rpc.JSON[Request, rpc.Raw], request Request,
) (*Part, error) {
	body, err := method.Ask(ctx, ask, host, 0, request)
	if err != nil {
		return nil, err
	}
	return DecodePart(body)
}
