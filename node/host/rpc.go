package host

import (
	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/lease"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/node/rpc"
)

// This file registers the RPCs that a Host serves. Their names are part of the wire protocol. There
// are two layers. A call is the transport's plain request and response between two machines. A
// method is a call that adds a group ID, a check that the sender is a member, and errors that show
// whether the request took effect (forward.go). The prefix of a constant shows its layer:
//
//	prefix   registered with          sent with                 addressed to
//	call     Net.Handle, HandleAll    Net.Call, Lookup          a machine
//	method   Host.Handle              Host.Forward, Ask, try    a group; usually its leader

// The methods with formats of their own. Unless noted, the mnode leader serves them.
// Each comment gives the purpose, then request -> response.
const (
	methodExec       = "mnode.exec"      // change the metadata: [index of the caller's View][envelope] -> execResponse
	methodView       = "mnode.view"      // refresh a View: [index of the caller's View] -> View, empty if not newer
	methodReport     = "mnode.report"    // report a host's status: plan.Report -> mnode.ReportResponse
	methodTransfer   = "group.transfer"  // transfer leadership: replica u64, to the leader of the group
	methodLeads      = "group.leads"     // find the leader: empty; any host but the group's leader rejects it
	methodFence      = "group.fence"     // prove leadership with a new log entry: empty, to the leader of a vgroup
	methodOutdate    = "group.outdate"   // commit an empty entry, or fail: empty, to the leader of a vgroup; needs level 8
	methodIntact     = "group.intact"    // confirm that the leader has all rows: empty -> term history, to the leader of the group
	methodOwnReport  = "host.ownreport"  // get status without an mnode leader: nothing -> the receiver's status report, to any host
	methodCachedView = "host.cachedview" // replace a missing View: nothing -> the receiver's View, to any host
)

// The methods that use JSON.
const (
	// methodPlan asks the mnode leader for the balancing plan.
	methodPlan rpc.JSON[rpc.None, []plan.BalanceRow] = "mnode.plan"
	// methodLease acquires, renews or releases a lease at the mnode leader.
	methodLease rpc.JSON[lease.Request, lease.Reply] = "mnode.lease"
	// methodJoin asks the mnode leader to admit a host. The response is a joinResponse, which the
	// caller passes on without decoding it.
	methodJoin rpc.JSON[joinForward, rpc.Raw] = "cluster.join"
	// methodChange asks the leader of a group to change its members.
	methodChange rpc.JSON[consensus.Change, rpc.None] = "group.change"
	// methodVerify asks any host whether its replica of a vgroup is free of damage.
	methodVerify rpc.JSON[verifyRequest, rpc.None] = "group.verify"
	// methodHealthCheck asks any host to check its health now.
	methodHealthCheck rpc.JSON[rpc.None, core.HealthReport] = "host.rollcall"
	// methodPositions asks any host for the applied indexes of those groups that it leads, behind a read barrier.
	methodPositions rpc.JSON[[]id.Group, positions] = "host.positions"
)

// callPush carries a View to any host, from the mnode leader or after a prohibition.
const callPush = "host.view"

// registerCalls registers the handlers for calls from members and unauthenticated peers.
func (h *Host) registerCalls() {
	h.net.HandleAll(peer.CallLookup, h.handleLookup)
	h.net.HandleAll(callJoin, h.handleJoin)
	h.net.HandleAll(callSucceed, h.handleSuccession)
	h.net.Handle(callPush, h.servePush)
	h.Handle(methodJoin.Serve(h.serveJoin))
	h.Handle(methodSucceed.Serve(h.serveSuccession))
	h.Handle(methodExec, h.serveExec)
	h.Handle(methodView, h.serveView)
	h.Handle(methodOwnReport, h.serveOwnReport)
	h.Handle(methodCachedView, h.serveCachedView)
	h.Handle(methodReport, h.serveReport)
	h.Handle(methodPlan.Serve(h.servePlan))
	h.Handle(methodLease.Serve(h.serveLease))
	h.Handle(methodChange.Serve(h.serveChange))
	h.Handle(methodTransfer, h.serveTransfer)
	h.Handle(methodLeads, h.serveLeads)
	h.Handle(methodIntact, h.serveIntact)
	h.Handle(methodVerify.Serve(h.serveVerify))
	h.Handle(methodFence, h.serveFence)
	h.Handle(methodOutdate, h.serveOutdate)
	h.Handle(methodHealthCheck.Serve(h.serveHealthCheck))
	h.Handle(methodPositions.Serve(h.servePositions))
	h.Handle(methodDiscard, serveDiscard)
}
