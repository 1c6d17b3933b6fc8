package handback

import (
	"context"
	"fmt"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file is the other hosts' side of a hand-back. It keeps no state.

// Method asks a group's leader whether it has committed an entry, or passes it rows. The caller repeats the call after any error.
const Method rpc.JSON[request, response] = "group.handback"

// MethodRemembers asks a voter whether it cannot have forgotten an entry of a term.
const MethodRemembers rpc.JSON[id.Term, bool] = "group.remembers"

// ServeRemembers is the handler of MethodRemembers.
func (s *Service) ServeRemembers(_ context.Context, g id.Group, term id.Term) (bool, error) {
	status, _ := s.Groups.Status(g)
	return status.Remembers(term), nil
}

// A request has either the position of an entry, or Rows. With Rows, Index is set if their entry was of the receiver's group.
type request struct {
	Index id.Index `json:",omitzero"`
	Term  id.Term  `json:",omitzero"`
	Rows  []byte   `json:",omitzero"` // see op.AppendLoggedRows
}

type response struct {
	Committed bool     `json:",omitzero"` // the entry is known to be in the log
	Written   int64    `json:",omitzero"` // the number of rows
	Refused   []string `json:",omitzero"` // why other rows can never be stored
	Waiting   []int    `json:",omitzero"` // the indexes of the blocks whose table is in the trash
}

// Serve is the handler of Method.
func (s *Service) Serve(ctx context.Context, g id.Group, r request) (response, error) {
	if r.Rows == nil {
		if err := s.Groups.Read(ctx, g); err != nil {
			return response{}, err
		}
		status, _ := s.Groups.Status(g)
		return response{Committed: status.Terms.Reaches(r.Term, r.Index)}, nil
	}

	d := unpack.Checked(r.Rows)
	rows := op.DecodeLoggedRows(&d)
	if err := d.End(); err != nil {
		return response{}, fmt.Errorf("decode the rows of %s: %w", Method, err)
	}
	v, ok := s.Host.Vnode(g)
	if !ok {
		return response{}, consensus.ErrNoGroup
	}

	result, err := v.StoreLogged(ctx, rows, r.Index)
	answer := response{Written: result.Written, Waiting: result.Waiting}
	for _, reason := range result.Refused {
		answer.Refused = append(answer.Refused, reason.Error())
	}
	return answer, err
}
