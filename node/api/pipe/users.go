package pipe

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/node/pipes"
	"github.com/tarbitrator/tarbitrator/node/query"
)

// users creates those users and grants of a source that this cluster lacks. It ignores
// grants that go beyond the databases that the pipe's own account may replicate.
func (h *handler) users(ctx context.Context, s query.Session, body []byte) (any, error) {
	if err := h.rights.Allow(ctx, s, into("the list of users"), sql.Need{Right: sql.RightImportUsers}); err != nil {
		return nil, err
	}
	select {
	case h.importing <- struct{}{}:
		defer func() { <-h.importing }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	var offer pipes.Offer
	if err := json.Unmarshal(body, &offer); err != nil {
		return nil, fmt.Errorf("read users: %w", err)
	}
	if err := h.isMeant(offer.To); err != nil {
		return nil, err
	}
	importer, _ := h.host.View().User(s.User)
	taken := 0
	for _, offered := range offer.Users {
		offered.Grants = slices.DeleteFunc(offered.Grants, func(g mnode.Grant) bool { return !importer.MayReplicate(g.Database) })
		u, lacks := h.host.View().Lacks(offered)
		if !lacks {
			continue
		}
		if err := sql.CheckUserName(u.Name); err != nil {
			return nil, err
		}
		if err := h.host.Exec(ctx, mnode.AdoptUser{User: u}); err != nil {
			return nil, fmt.Errorf("take user %s: %w", u.Name, err)
		}
		taken++
		h.rights.AuditChange(s, fmt.Sprint("pipe: import user with grants on ", u.Grants), u.Name)
	}
	return taken, nil
}
