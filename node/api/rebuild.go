package api

import (
	"context"
	"encoding/json"
	"net/http"

	format "github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/data/rebuild"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// Rebuilder saves and restores what a cluster has besides its rows. *rebuild.Service implements it.
type Rebuilder interface {
	Save() (*format.Rebuild, []format.User, error)
	Restore(ctx context.Context, r rebuild.Records) error
}

// restoreRecords serves only root on the Unix socket, because it sets root's password and creates administrators.
func (h *backupHandler) restoreRecords(w http.ResponseWriter, r *http.Request, s access.Session) error {
	if err := requireLocalRoot(r, s); err != nil {
		return err
	}
	return h.withAck(func(ctx context.Context, _ access.Session, body []byte) error {
		var records rebuild.Records
		if err := json.Unmarshal(body, &records); err != nil {
			return &outcome.CodedError{Code: errcode.Unreadable, Text: "read the accounts and pipes: " + err.Error()}
		}
		return h.rebuilder.Restore(ctx, records)
	})(w, r, s)
}
