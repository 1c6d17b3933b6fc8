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

// This file is the leader's side of a hand-back. It keeps no state.

// Method asks a group's leader whether it has committed an entry, or passes it rows. The caller repeats the call after any error.
const Method rpc.JSON[request, response] = "group.handback"

// A request has either the position of an entry, or Rows.
type request struct {
	Index id.Index `json:",omitzero"`
	Term  id.Term  `json:",omitzero"`
	Rows  []byte   `json:",omitzero"` // see op.AppendLoggedRows
}

type response struct {
	Committed bool     `json:",omitzero"` // the entry is known to be in the log
	Written   int64    `json:",omitzero"` // the number of rows
	Refused   []string `json:",omitzero"` // why other rows can never be stored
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

	written, refused, err := v.StoreLogged(ctx, rows)
	answer := response{Written: written}
	for _, reason := range refused {
		answer.Refused = append(answer.Refused, reason.Error())
	}
	return answer, err
}
