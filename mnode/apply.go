package mnode

import (
	"errors"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

const (
	// keptAnswers is how many answers are remembered for repeated requests.
	// Metadata changes come by the second at most, and a gateway gives up after
	// 20 s, so this is far more than R46 asks for.
	keptAnswers  = 256
	maxEndPoint  = 255 + 6
	maxUser      = 23
	maxDnodes    = 4096
	maxDatabases = 4096
	maxGroups    = 65536
	maxUsers     = 4096
	firstVgroup  = id.Group(2)
)

// apply carries out one command on v, which nobody else sees.
func (e Envelope) apply(v *View, index id.Index, term id.Term) Result {
	v.Index, v.Term = index, term
	if e.Request != (Request{}) {
		for _, r := range v.Recent {
			if r.Request == e.Request {
				return r.Result
			}
		}
	}
	var result Result
	if _, first := e.Command.(BootstrapCluster); v.Cluster.ID == 0 && !first {
		result = refuse(CodeConflict, "the cluster is not bootstrapped yet")
	} else {
		result = e.Command.apply(v, e.At)
	}
	if e.Request != (Request{}) && !errors.Is(result.Error(), errStale) {
		v.Recent = append(v.Recent, Recent{Request: e.Request, Result: result})
		if over := len(v.Recent) - keptAnswers; over > 0 {
			v.Recent = slices.Delete(v.Recent, 0, over)
		}
	}
	return result
}

// answered reports whether a request is a repetition, which gets its first answer (R46).
func (v *View) answered(request Request) bool {
	return slices.ContainsFunc(v.Recent, func(r Recent) bool { return r.Request == request })
}

func refuse(code uint16, format string, args ...any) Result {
	return Result{Err: fail(code, format, args...)}
}

func refuseWith(err error) Result {
	if e, ok := err.(*Error); ok { //nolint:errorlint // made two lines above by fail, never wrapped
		return Result{Err: e}
	}
	return refuse(CodeParameter, "%v", err)
}

func (c BootstrapCluster) apply(v *View, now time.Time) Result {
	if v.Cluster.ID != 0 {
		if v.Cluster.ID == c.Cluster { // repeated after a crash
			return Result{Number: uint64(c.Cluster)}
		}
		return refuse(CodeConflict, "this is cluster %d already", v.Cluster.ID)
	}
	v.Level = c.Level
	v.Cluster = Cluster{ID: c.Cluster, Name: c.Name, Secret: c.Secret, Created: now}
	v.Arbitrator = Arbitrator{EndPoint: c.Arbitrator, UUID: c.Witness, Configured: c.Arbitrator}
	if !c.Witness.IsZero() {
		v.Arbitrator.Since = now
	}
	v.Dnodes = []Dnode{{ID: 1, EndPoint: c.EndPoint, UUID: c.UUID, Created: now}}
	v.NextDnode = 2
	v.Users = []User{{Name: "root", Hash: c.RootHash, Super: true, Enabled: true, Sysinfo: true, CreateDB: true, Default: true, Created: now}}
	founder := []Member{{Replica: 1, Dnode: 1, UUID: c.UUID, Created: now}}
	v.Groups = []Group{{
		ID: id.Mnode, State: Formed, Epoch: uint64(v.Index),
		Members: founder, Founders: slices.Clone(founder), NextReplica: 2,
	}}
	v.NextGroup = firstVgroup
	return Result{Number: uint64(c.Cluster)}
}
