package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/lease"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/access"
)

// LeasePath is the endpoint of tnode lease run. It takes a lease.Request and returns a lease.Reply,
// both as JSON.
const LeasePath = "/api/v1/lease"

const maxLeaseRequestBytes = 4 << 10

// AuditedRights authorizes requests and logs their changes. *access.Controller implements it.
type AuditedRights interface {
	Rights
	AuditChange(s access.Session, action string, objects ...string)
}

// RegisterLeases registers LeasePath on server. Only acquisitions and refusals are audited.
func RegisterLeases(
	server *Server, auth *Authenticator, rights AuditedRights,
	send func(context.Context, lease.Request) (lease.Reply, error),
) {
	server.Handle(LeasePath, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s, err := auth.Authenticate(r)
		if IsPostponed(err) {
			writeUnavailable(w, r, err)
			return
		} else if err != nil {
			writeFailure(w, r, Failure{Code: client.CodeAuthFailure, Text: err.Error(), Status: http.StatusUnauthorized})
			return
		}
		request, err := readLeaseRequest(r.Body, s.User)
		if err != nil {
			writeFailure(w, r, Failure{Code: errcode.Invalid, Text: err.Error(), Status: http.StatusBadRequest})
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), 2*request.Holder.Duration)
		defer cancel()
		if err := rights.Allow(ctx, s, access.RequestName("lease "+request.Name), leasePermission(request.Name)); err != nil {
			writeFailure(w, r, Failure{Code: errcode.Denied, Text: err.Error(), Status: http.StatusForbidden})
			return
		}
		reply, err := send(ctx, request)
		if err != nil {
			writeUnavailable(w, r, err)
			return
		}
		if reply.Acquired {
			rights.AuditChange(s, fmt.Sprintf("acquire lease %s with token %d", request.Name, reply.Token))
		}
		// client.Post would read any other content type as the result of a statement.
		w.Header().Set("Content-Type", "application/octet-stream")
		json.NewEncoder(w).Encode(reply) //nolint:errcheck // the client has gone
	}))
}

// readLeaseRequest reads and validates a request of the given account.
func readLeaseRequest(body io.Reader, user string) (r lease.Request, err error) {
	if err := json.NewDecoder(io.LimitReader(body, maxLeaseRequestBytes)).Decode(&r); err != nil {
		return r, fmt.Errorf("read lease request: %w", err)
	}
	if strings.HasPrefix(r.Name, lease.AddressPrefix) {
		return r, errors.New("this lease name is reserved for serviceAddress")
	}
	r.Holder.User = user
	return r, r.Check()
}

// leasePermission returns the right that is needed to hold a lease.
func leasePermission(name string) sql.Permission {
	if database := lease.Database(name); database != "" {
		return sql.Permission{Right: sql.RightInsert, On: sql.TableName{Database: database}}
	}
	return sql.Permission{Right: sql.RightSuper}
}
