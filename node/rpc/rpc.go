// Package rpc declares the calls between the data hosts of a cluster. The packages that make or serve
// calls import it instead of node/host, which sends them.
//
// A method is addressed to a group, and usually runs on its leader. One with a binary format is a
// name and a Handler. One that uses JSON is declared once, with the types of its messages:
//
//	const methodLease rpc.JSON[lease.Request, lease.Reply] = "mnode.lease"
//
//	h.Handle(methodLease.Serve(h.serveLease))
//	reply, err := methodLease.Call(ctx, h.Forward, id.Mnode, request)
//
// Names and messages are part of the wire protocol. The package has no state.
package rpc

import (
	"context"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

// A Handler runs a forwarded request on the leader of group g. It must return a
// *consensus.NotLeaderError if this host is not the leader. from is the forwarding host, which may
// be this one. An error with an SQLCode method reaches the caller with its code and text.
type Handler func(ctx context.Context, from id.UUID, g id.Group, body []byte) ([]byte, error)

// Handlers maps the names of methods to their handlers.
type Handlers map[string]Handler

// Add sets the handler of a method. Its parameters are the results of JSON.Serve.
func (h Handlers) Add(method string, fn Handler) { h[method] = fn }

// Resent is the suffix of a method's variant for requests whose earlier attempt had an unknown outcome.
// That attempt may have killed its host. Host.Forward calls the variant if one is registered.
const Resent = ".resent"

// The methods that node/query serves and node/host must know.
const (
	// MethodDefine asks a vgroup's leader to change a super table. The caller ignores the response.
	MethodDefine JSON[plan.DefinitionRequest, Raw] = "vgroup.define"
	// MethodReadTrash reads dropped rows. It is the only method that is forwarded to a dropped database.
	MethodReadTrash = "query.trash"
)
