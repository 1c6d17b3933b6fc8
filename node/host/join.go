package host

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/loglimit"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/rpc"
)

// This file holds both sides of joining a cluster. A new host has no cluster secret, so it repeats
// an unauthenticated join call to firstEp and secondEp, in the goroutine of Host.Run. The receiver
// forwards the call to the mnode leader, which admits the host once an operator has run CREATE
// DNODE. The other unauthenticated call, the lookup, asks a machine for its cluster and whether
// that cluster has a member with the caller's endpoint.
//
// firstEp and secondEp are settings: the endpoints of the cluster's first host and of a fallback.
// A "directory" is the identity of a host or an arbitrator: the UUID of its data directory.

// callJoin asks for admission to the cluster, with a joinRequest. Like peer.CallLookup, it is unauthenticated.
const callJoin = "cluster.join"

const (
	joinRetryInterval      = 300 * time.Millisecond // join retry interval, to join within 1 s of CREATE DNODE
	bootstrapRetryInterval = time.Second            // retry interval during a bootstrap
	lookupTimeout          = 2 * time.Second        // timeout of an unauthenticated call to a data host
	arbitratorTimeout      = 8 * time.Second        // the same for an arbitrator: several trips of up to 1 s each
)

type lookupRequest struct {
	EndPoint  string     `json:"end_point"`
	Cluster   id.Cluster `json:"cluster,omitempty,string"` // the caller's cluster, if any
	Challenge []byte     `json:"challenge,omitempty"`      // asks an arbitrator for an Endorsement
}

// lookupResponse is the response to peer.CallLookup. If Known is set, the caller's endpoint belongs to
// the given Dnode of Cluster.
type lookupResponse struct {
	Known   bool       `json:"known"`
	Cluster id.Cluster `json:"cluster,string"`
	Dnode   id.Host    `json:"dnode"`
	Witness string     `json:"witness,omitempty"` // the arbitrator's directory
	Taken   bool       `json:"taken,omitempty"`   // the member with that endpoint is running
	First   string     `json:"first,omitempty"`   // the responding host's firstEp
	Host    string     `json:"host,omitempty"`    // the responding host's directory
	// Predecessor is the setting conf.Predecessor of the responding host's cluster.
	Predecessor string `json:"predecessor,omitempty"`
	// Only an arbitrator sets the following fields.
	Others      []string      `json:"others,omitempty"`       // end points of the cluster's other hosts
	LastContact time.Duration `json:"lives,omitempty"`        // time since contact with the endpoint's host; zero if never
	ServesOther bool          `json:"serves_other,omitempty"` // it has no enrolment key, and another cluster was first
	Endorsement []byte        `json:"endorsement,omitempty"`  // of Witness, by the identity that it had before it reset itself

	keyed         bool    // the arbitrator has proved the enrolment key
	formerWitness id.UUID // the identity that has made a valid Endorsement, or zero
}

// joinRequest is the request of callJoin. The transport authenticates the sender's directory UUID.
type joinRequest struct {
	EndPoint string
	Level    level.Level `json:",omitzero"` // feature level of the sender's binary
}

// joinForward is a joinRequest as forwarded to the mnode leader.
type joinForward struct {
	EndPoint string
	UUID     id.UUID
	Vouched  bool        // the joining host is on the same machine
	Level    level.Level `json:",omitzero"`
}

// joinResponse admits a host: it carries the host's dnode ID and the encoded metadata.
type joinResponse struct {
	Dnode id.Host
	View  json.RawMessage // includes the cluster secret
}

// ensureMember makes this host a cluster member, unless it is one already. The first host bootstraps
// the cluster, and the others join it. A first host also joins if an existing cluster has its
// endpoint; it has then lost its directory and waits to be replaced.
func (h *Host) ensureMember(ctx context.Context) error {
	self := h.record.Identity()
	if self.Cluster == 0 {
		h.log.Info("data directory is in no cluster", "proof", meta.Proof(h.Self())) // for CREATE DNODE and RESTORE DNODE
		if err := h.awaitOwnName(ctx); err != nil {
			return err
		}
		seeds, err := []string{h.cfg.FirstEP, h.cfg.SecondEP}, error(nil)
		if h.cfg.EndPoint == h.cfg.FirstEP {
			seeds, err = h.beginBootstrap(ctx)
		}
		if err == nil && len(seeds) > 0 {
			err = h.join(ctx, seeds)
		}
		if err != nil {
			return err
		}
		self = h.record.Identity()
	}
	h.readiness.step(Readiness.admitted)
	h.net.SetIdentity(self.Peer())
	h.log.Info("host starting as cluster member",
		"cluster", self.Cluster, "dnode", self.Dnode, "uuid", self.UUID, "start", h.record.Lineage().Boot)
	return nil
}

// lookup sends peer.CallLookup to the data host at addr.
func (h *Host) lookup(ctx context.Context, addr string) (lookupResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	return h.callLookup(ctx, addr, peer.Secret{}, h.newLookup(nil))
}

func (h *Host) newLookup(challenge []byte) lookupRequest {
	return lookupRequest{EndPoint: h.cfg.EndPoint, Cluster: h.record.Identity().Cluster, Challenge: challenge}
}

// callLookup sends q to addr. The Witness of the result, if any, is the directory that has responded.
func (h *Host) callLookup(ctx context.Context, addr string, admission peer.Secret, q lookupRequest) (lookupResponse, error) {
	var a lookupResponse
	var by id.UUID
	err := callUnauthenticated(addr, peer.CallLookup, q, &a, func(body []byte) (reply []byte, err error) {
		reply, by, err = h.net.Lookup(ctx, addr, admission, body)
		return reply, err
	})

	// Otherwise an arbitrator could have a data host or the spare recorded as its successor.
	if a.Witness != "" && a.Witness != by.String() {
		return lookupResponse{}, fmt.Errorf("call %s at %s: the response names another directory than its sender", peer.CallLookup, addr)
	}
	return a, err
}

// lookupArbitrator sends peer.CallLookup to the arbitrator at addr. It returns an error if a data host
// answers instead, because that response would not show whether a cluster exists, and peer.ErrOtherCluster
// if the arbitrator would not enrol this cluster.
func (h *Host) lookupArbitrator(ctx context.Context, addr string) (lookupResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, arbitratorTimeout)
	defer cancel()
	key, verifier := h.View().EnrolKey(h.cfg.EnrolKey), peer.NewKey()
	a, err := h.callLookup(ctx, addr, key, h.newLookup(verifier.Public()))
	a.keyed = key != peer.Secret{}
	if witness, err := id.ParseUUID(a.Witness); err == nil {
		a.formerWitness = verifier.Endorser(witness, a.Endorsement)
	}

	switch {
	case err != nil:
	case a.Witness == "":
		err = fmt.Errorf("%s is a data host, not a tarbitrator", addr)
	case a.ServesOther:
		err = peer.ErrOtherCluster
	}
	h.recordArbitratorLookup(addr, err)
	return a, err
}

// callUnauthenticated encodes request in JSON, passes it to call, and decodes the response. addr and method are for errors.
func callUnauthenticated(addr, method string, request, answer any, call func(body []byte) ([]byte, error)) error {
	body, err := json.Marshal(request)
	if err != nil {
		return fmt.Errorf("call %s: %w", method, err)
	}
	reply, err := call(body)
	if err != nil {
		return err // the error already names method and addr
	}
	if json.Unmarshal(reply, answer) != nil { // the error would quote the unverified answer
		return fmt.Errorf("call %s at %s: malformed response", method, addr)
	}
	return nil
}

// join sends join requests to seeds until one of them admits this host. It logs each reason
// for a refusal once.
func (h *Host) join(ctx context.Context, seeds []string) error {
	logged, log := map[string]string{}, loglimit.New(h.log)
	for {
		for _, addr := range seeds {
			if addr == "" || addr == h.cfg.EndPoint {
				continue
			}
			switch a, err := h.requestJoin(ctx, addr); {
			case err == nil:
				return h.finishJoin(a)
			case errors.Is(err, peer.ErrSelf) && addr == h.cfg.FirstEP:
				return fmt.Errorf("firstEp %s is this host, but its endpoint is %s: make firstEp match fqdn and serverPort",
					addr, h.cfg.EndPoint)
			case errors.Is(err, peer.ErrSelf):
				// secondEp is an alias of this host.
			default:
				h.logNotAdmitted(log, logged, addr, err)
			}
		}
		if err := loop.Pause(ctx, joinRetryInterval); err != nil {
			return err
		}
	}
}

// requestJoin sends one join request to addr.
func (h *Host) requestJoin(ctx context.Context, addr string) (joinResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()

	var a joinResponse
	inviter := h.record.Identity().Inviter // after tnode join, an impostor must not be able to admit this host
	err := callUnauthenticated(addr, callJoin, joinRequest{h.cfg.EndPoint, level.Newest}, &a, func(body []byte) ([]byte, error) {
		return h.net.CallPinned(ctx, addr, inviter, peer.Secret{}, callJoin, body)
	})
	return a, err
}

// logNotAdmitted logs why this host has not been admitted and updates its readiness. logged holds
// the last error from each address, to suppress repeats.
func (h *Host) logNotAdmitted(log *slog.Logger, logged map[string]string, addr string, err error) {
	text := err.Error()
	if logged[addr] == text {
		return
	}
	logged[addr] = text

	switch refused, ok := errors.AsType[*peer.CallError](err); {
	case ok && refused.Code == errcode.NoDnode:
		text := fmt.Sprintf("this host (%s) is not in a cluster yet. If it was in one, is the disk of its dataDir mounted? "+
			"If it is new, run tnode invite on %s, and the printed tnode join here", h.cfg.EndPoint, addr)
		h.setWaiting(Unadmitted, text)
		// The log has TDengine's way, for a configuration that was written by hand.
		statement := fmt.Sprintf("CREATE DNODE '%s'%s", h.cfg.EndPoint, meta.ProofClause(h.cfg.EndPoint, h.Self()))
		log.Warn("this host is not in the cluster yet", "run", statement, "on", addr)
	case ok:
		state := Outside
		if refused.Code != 0 {
			state = Unadmitted
		}
		h.setWaiting(state, addr+" refused the join request: "+refused.Text)
		log.Warn("join request refused", "by", addr, "reason", refused.Text)
	default:
		if h.Readiness().State != Unadmitted { // otherwise keep the more specific instructions
			text := fmt.Sprintf("this host (%s) is not in a cluster yet: %s is unreachable (%v); "+
				"start that host, and run tnode status here again", h.cfg.EndPoint, addr, err)
			h.setWaiting(Outside, text)
		}
		log.Info("waiting for a host of the cluster", "end_point", addr, "err", err)
	}
}

// finishJoin saves the identity from a successful join and adopts its View.
func (h *Host) finishJoin(a joinResponse) error {
	v, err := meta.DecodeView(a.View)
	if err != nil {
		return fmt.Errorf("join the cluster: %w", err)
	}
	if v.Cluster.ID == 0 || a.Dnode == 0 {
		return errors.New("join the cluster: the response has no cluster ID or dnode ID")
	}
	if err := h.record.Join(a.Dnode, v); err != nil {
		return err
	}
	h.adopt(v)
	h.applyPeers(v)
	return nil
}

// handleLookup handles peer.CallLookup. It responds whether the caller's endpoint belongs to a member.
func (h *Host) handleLookup(_ context.Context, from peer.Remote, body []byte) ([]byte, error) {
	var q lookupRequest
	if err := json.Unmarshal(body, &q); err != nil {
		return nil, fmt.Errorf("read lookup: %w", err)
	}
	if own := h.record.Identity().Cluster; q.Cluster != 0 && own != 0 && q.Cluster != own {
		h.claims.put(from.Source, from.Source) // unauthenticated, so store none of its content
	}
	v := h.View()
	a := lookupResponse{
		Cluster:     h.record.Identity().Cluster,
		First:       h.cfg.FirstEP,
		Host:        h.Self().String(),
		Predecessor: v.Setting(conf.Predecessor),
	}
	if d, ok := v.DnodeAt(q.EndPoint); ok && !d.UUID.IsZero() {
		a.Known, a.Dnode, a.Taken = true, d.ID, d.UUID == h.Self() || h.linkStates().Connected(d.UUID)
	}
	return json.Marshal(a)
}

// handleJoin handles callJoin.
func (h *Host) handleJoin(ctx context.Context, from peer.Remote, body []byte) ([]byte, error) {
	var q joinRequest
	if err := json.Unmarshal(body, &q); err != nil {
		return nil, fmt.Errorf("read join: %w", err)
	}
	vouched := from.Local && meta.Loopback(q.EndPoint)
	return h.forwardJoin(ctx, joinForward{q.EndPoint, from.UUID, vouched, q.Level})
}

// forwardJoin returns the mnode leader's response to q.
func (h *Host) forwardJoin(ctx context.Context, q joinForward) ([]byte, error) {
	if h.View().Cluster.ID == 0 {
		return nil, errors.New("this host is not in a cluster yet")
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	reply, err := methodJoin.Call(ctx, h.Forward, id.Mnode, q)
	var refusal interface {
		error
		SQLCode() uint16
	}
	if errors.As(err, &refusal) {
		return nil, &peer.CallError{Code: refusal.SQLCode(), Text: refusal.Error()}
	}
	return reply, err
}

// serveJoin handles a forwarded join request on the mnode leader.
func (h *Host) serveJoin(ctx context.Context, _ id.Group, q joinForward) (rpc.Raw, error) {
	m, err := h.requireMnode()
	if err != nil {
		return nil, err
	}
	d, v, err := m.Join(ctx, q.EndPoint, q.UUID, q.Vouched, q.Level)
	if err != nil {
		return nil, err
	}
	h.log.Info("dnode admitted", "host", d.ID, "end_point", d.EndPoint)
	view, err := meta.EncodeView(v)
	if err != nil {
		return nil, err
	}
	return json.Marshal(joinResponse{Dnode: d.ID, View: view})
}

// recordArbitratorLookup records the result of a lookup call if addr is the current arbitrator.
func (h *Host) recordArbitratorLookup(addr string, err error) {
	if addr == h.View().Arbitrator.EndPoint {
		h.arbitratorErr.Store(&err)
	}
}
