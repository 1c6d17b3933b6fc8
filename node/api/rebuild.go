package api

import (
	"context"
	"encoding/hex"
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
	Save(manifestSum []byte, newSchedule, newKey string) (*format.Rebuild, []format.User, error)
	Restore(ctx context.Context, r rebuild.Records) error
}

// addRebuild completes the plan of a super user's backup of all databases. Only root on the Unix socket may
// name a schedule, because the hosts of a rebuilt cluster write to its directory as root. The same
// holds for a recovery key, whose owner can read the cluster's secrets in the seal.
func (h *backupHandler) addRebuild(plan *format.Plan, r *http.Request, s access.Session) error {
	query := r.URL.Query()
	if query.Has("schedule") || query.Has("key") {
		if err := requireLocalRoot(r, s); err != nil {
			return err
		}
	}
	manifestSum, err := hex.DecodeString(query.Get("manifest"))
	if err != nil {
		return &outcome.CodedError{Code: errcode.Unreadable, Text: "seal a backup: expected the hash of its manifest in hexadecimal"}
	}

	plan.Rebuild, plan.Users, err = h.rebuilder.Save(manifestSum, query.Get("schedule"), query.Get("key"))
	if err != nil {
		return err
	}
	return checkLogin(r.Context()) // a thief must not get the hash of the password that has replaced the stolen one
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
