package api

import (
	"context"
	"net/http"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/node/host"
)

// Judge says whether a machine may be switched off. It names only databases that the user may see.
type Judge interface {
	Safe(ctx context.Context, user, machine string) (host.Verdict, error)
}

// safeAtOnce is how many questions a host works on; more wait. Each costs every machine
// some syncs.
const safeAtOnce = 2

// Safe hangs /api/v1/safe?host=NAME on a server.
func Safe(server *Server, auth *Authenticator, rights Rights, judge Judge) {
	busy := make(chan struct{}, safeAtOnce)
	server.Handle("/api/v1/safe", withSysinfo(auth, rights, func(w http.ResponseWriter, r *http.Request, user string) {
		select {
		case busy <- struct{}{}:
			defer func() { <-busy }()
		case <-r.Context().Done():
			return
		}
		v, err := judge.Safe(r.Context(), user, r.URL.Query().Get("host"))
		if err != nil {
			refuse(w, Failure{Code: client.CodeNoMachine, Text: err.Error(), Status: http.StatusBadRequest})
			return
		}
		w.Header().Set("Cache-Control", "no-store")
		writeJSON(w, client.Verdict{
			Dnode: uint32(v.Dnode), EndPoint: v.EndPoint, Safe: len(v.Reasons) == 0, Reasons: append([]string{}, v.Reasons...),
			StallMilliseconds: v.Stall.Milliseconds(), Leads: v.Leads, Drained: v.Drained,
		})
	}))
}
