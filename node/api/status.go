package api

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/health/history"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
)

// This file serves the monitoring endpoints, and the check whether a machine can be shut down. /-/ping
// and /metrics need no authentication. /debug/pprof/ is served only on the Unix socket.
// /api/v1/site_links needs a super user, and the others need the SYSINFO right.

// Vnode is one replica of this host, as GET /api/v1/vnodes shows it.
type Vnode = client.Vnode

// Vnodes lists this host's replicas without contacting other hosts.
type Vnodes interface {
	// Vnodes returns the replicas that the user may see, ordered by group. If digest is
	// true, it reads every row to compute checksums.
	Vnodes(ctx context.Context, user string, digest bool) ([]Vnode, error)
}

// StatusSource provides this host's view of the cluster without contacting other hosts.
type StatusSource interface {
	// Cluster returns the status without blocking. It names only databases that the user may see.
	Cluster(user string) client.Status
	// ReplicationMode is like Cluster, for the replication between the sites.
	ReplicationMode(user string) client.ReplicationMode
}

// Rights authorizes requests. *access.Controller implements it.
type Rights interface {
	Allow(ctx context.Context, s access.Session, description fmt.Stringer, needs ...sql.Permission) error
}

// statusRequest describes a status request in a permission error.
type statusRequest struct{ path string }

func (s statusRequest) String() string { return "GET " + s.path }

// withSysinfo calls serve only for authenticated users who may see the state of the cluster.
func withSysinfo(auth *Authenticator, rights Rights, serve func(w http.ResponseWriter, r *http.Request, user string)) http.HandlerFunc {
	return withRight(auth, rights, sql.RightSysinfo, serve)
}

// withRight calls serve only for authenticated users who have the given right.
func withRight(
	auth *Authenticator, rights Rights, right sql.Right,
	serve func(w http.ResponseWriter, r *http.Request, user string),
) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		s, err := auth.Authenticate(r)
		switch {
		case errors.Is(err, ErrOverloaded):
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		case err != nil:
			SetChallenge(w)
			http.Error(w, err.Error(), http.StatusUnauthorized)
			return
		}
		if err := rights.Allow(r.Context(), s, statusRequest{r.URL.Path}, sql.Permission{Right: right}); err != nil {
			http.Error(w, err.Error(), http.StatusForbidden)
			return
		}
		serve(w, r, s.User)
	}
}

// These paths never wait for readiness. A host that is not ready responds with the reason.
const (
	statusPath  = "/api/v1/status"
	modePath    = "/api/v1/replication_mode/status"
	historyPath = "/api/v1/history"
)

// profilesPath is the path of the Go profiles. Like /metrics, it does not wait until the host is ready.
const profilesPath = "/debug/pprof/"

// RegisterStatus registers the endpoints that are served from local state: /-/ping, /metrics,
// /debug/pprof/, /api/v1/vnodes, /api/v1/status and /api/v1/replication_mode/status.
func RegisterStatus(
	server *Server, auth *Authenticator, rights Rights,
	metrics http.Handler, vnodes Vnodes, source StatusSource, dnode func() uint32,
) {
	server.Handle("/-/ping", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusOK)
	}))
	server.Handle("/metrics", metrics)
	server.Handle(profilesPath, http.HandlerFunc(serveProfile))

	server.Handle(statusPath, withSysinfo(auth, rights, func(w http.ResponseWriter, _ *http.Request, user string) {
		writeJSON(w, source.Cluster(user))
	}))
	server.Handle(modePath, withSysinfo(auth, rights, func(w http.ResponseWriter, _ *http.Request, user string) {
		writeJSON(w, source.ReplicationMode(user))
	}))

	// Computing digests reads all data, so only two such requests run at a time, one for each account.
	gate := memory.NewGate(2)
	server.Handle("/api/v1/vnodes", withSysinfo(auth, rights, func(w http.ResponseWriter, r *http.Request, user string) {
		digest := r.URL.Query().Get("digest") != "false"
		if digest {
			leave, err := gate.Enter(r.Context(), user, 1)
			if err != nil {
				return // the client has gone
			}
			defer leave()
		}

		list, err := vnodes.Vnodes(r.Context(), user, digest)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		writeJSON(w, map[string]any{"dnode": dnode(), "vnodes": list})
	}))
}

// writeJSON sends v as the body of a successful response.
func writeJSON(w http.ResponseWriter, v any) {
	w.Header().Set("Content-Type", "application/json; charset=utf-8")
	json.NewEncoder(w).Encode(v) //nolint:errcheck // the client has gone
}

// SafetyChecker decides whether a machine or a site can be shut down safely. A verdict names only
// databases that the user may see.
type SafetyChecker interface {
	Safe(ctx context.Context, user, machine, site string) (status.Verdict, error)
	// CheckSwitchover runs the pre-checks of a switchover to a site.
	CheckSwitchover(ctx context.Context, user, to string) ([]client.Check, error)
}

// maxSafetyChecks limits concurrent safety checks; further requests wait. Each check causes
// several disk syncs on every machine.
const maxSafetyChecks = 2

// RegisterSafetyCheck registers /api/v1/safe?host=NAME, /api/v1/safe?site=NAME and
// /api/v1/switchover_check?to=SITE on server.
func RegisterSafetyCheck(server *Server, auth *Authenticator, rights Rights, checker SafetyChecker) {
	gate := memory.NewGate(maxSafetyChecks)
	limited := func(check func(r *http.Request, user string) (any, error)) http.Handler {
		return withSysinfo(auth, rights, func(w http.ResponseWriter, r *http.Request, user string) {
			leave, err := gate.Enter(r.Context(), user, 1)
			if err != nil {
				return // the client has gone
			}
			defer leave()

			result, err := check(r, user)
			if err != nil {
				writeFailure(w, r, Failure{Code: client.CodeNoMachine, Text: err.Error(), Status: http.StatusBadRequest})
				return
			}
			w.Header().Set("Cache-Control", "no-store")
			writeJSON(w, result)
		})
	}

	server.Handle("/api/v1/safe", limited(func(r *http.Request, user string) (any, error) {
		v, err := checker.Safe(r.Context(), user, r.URL.Query().Get("host"), r.URL.Query().Get("site"))
		return client.Verdict{
			Dnode: uint32(v.Dnode), EndPoint: v.EndPoint, Safe: len(v.Reasons)+len(v.Blocks) == 0,
			Reasons:           append([]string{}, v.Reasons...),
			StallMilliseconds: v.Stall.Milliseconds(), Leads: v.Leads, Drained: v.Drained, Site: v.Site, Blocks: v.Blocks,
		}, err
	}))
	server.Handle("/api/v1/switchover_check", limited(func(r *http.Request, user string) (any, error) {
		return checker.CheckSwitchover(r.Context(), user, r.URL.Query().Get("to"))
	}))
}

// RegisterHistory registers /api/v1/history on server.
func RegisterHistory(
	server *Server, auth *Authenticator, rights Rights,
	query func(user string, span time.Duration, end time.Time) client.History,
) {
	server.Handle(historyPath, withSysinfo(auth, rights, func(w http.ResponseWriter, r *http.Request, user string) {
		span, end, err := historyRange(r.URL.Query())
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		writeJSON(w, query(user, span, end))
	}))
}

// historyRange returns the parameters that client.History describes. A missing end is zero.
func historyRange(params url.Values) (span time.Duration, end time.Time, err error) {
	span, err = time.ParseDuration(cmp.Or(params.Get("span"), "1h"))
	if err != nil || span < time.Second || span > history.Span {
		return 0, end, fmt.Errorf("invalid span: use a duration from 1s to %.0fh", history.Span.Hours())
	}
	if params.Has("end") {
		if end, err = time.Parse(time.RFC3339, params.Get("end")); err != nil || end.Unix() < 0 {
			return 0, end, errors.New("invalid end: use a time since 1970, such as 2026-03-01T10:00:00Z")
		}
	}
	return span, end, nil
}

// RegisterSiteLinks registers /api/v1/site_links on server. A measurement loads the network between the
// sites, so only one runs at a time; further requests wait.
func RegisterSiteLinks(server *Server, auth *Authenticator, rights Rights, measure func(context.Context) []client.SiteLink) {
	busy := make(chan struct{}, 1)
	server.Handle("/api/v1/site_links", withRight(auth, rights, sql.RightSuper, func(w http.ResponseWriter, r *http.Request, _ string) {
		select {
		case busy <- struct{}{}:
			defer func() { <-busy }()
			writeJSON(w, measure(r.Context()))
		case <-r.Context().Done():
		}
	}))
}
