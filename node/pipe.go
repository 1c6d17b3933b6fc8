package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/api/pipe"
	"github.com/tarbitrator/tarbitrator/node/pipes"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file connects pipes to the rest of the host. A pipe replicates databases from a source
// cluster to a sink cluster, with one stream for each vgroup. The file registers the handlers of
// the sink, and adapts Node to the interfaces of node/pipes and replication (pipeHost).
// It keeps no state.

// servePipes registers the handlers for incoming streams from other clusters, and for other
// hosts' requests for the status of this host's streams. A batch arrives over HTTP at any host
// (node/api/pipe), which forwards it to the leaders of the receiving vgroups (receiver.Serve).
func (n *Node) servePipes(auth *api.Authenticator) {
	h := pipeHost{vnodeHost{n.host}, n}
	receiver := replication.Receiver{Host: h, Conflicts: replication.NewConflictFile(n.config.ConflictFile), Audit: n.auditPipe}
	grants := &pipes.GrantUpdater{Host: h, RestoreGrants: n.services.Undo.RestoreGrants, Log: n.log}
	n.host.Handle(pipes.MethodReport.Serve(n.streams.Serve))
	for _, method := range []string{replication.MethodCheckpoint, replication.MethodDeliver} {
		n.host.Handle(method, func(ctx context.Context, _ id.UUID, g id.Group, body []byte) ([]byte, error) {
			updateGrants := grants.Watch(g) // a batch may drop tables
			defer updateGrants(ctx)
			return receiver.Serve(ctx, g, method, body)
		})
	}
	pipe.Register(n.server, auth, n.services.Access, h, n.senders, n.log)
}

// auditPipe writes an audit record for a change of tables that an incoming pipe has made.
func (n *Node) auditPipe(by replication.Client, database, action string, tables []string) {
	objects := make([]string, len(tables))
	for i, name := range tables {
		objects[i] = sql.TableName{Database: database, Name: name}.String()
	}
	n.services.Access.AuditChange(access.Session{User: by.User, Address: by.Address}, "pipe: "+action, objects...)
}

// pipeHost adapts a Node to the host interfaces of a pipe's source and sink.
type pipeHost struct {
	vnodeHost
	node *Node
}

func (h pipeHost) Now() time.Time { return h.node.clock.Now() }

// ObserveClock implements pipes.Host.
func (h pipeHost) ObserveClock(t time.Time) { h.node.clockGuard.ObserveSink(t) }

// Grace returns the period for which a table that is dropped now stays in the trash.
func (h pipeHost) Grace() meta.Grace { return h.node.services.Engine.Grace() }

func (h pipeHost) Throttle(ctx context.Context, n int) error { return h.node.groups.Throttle(ctx, n) }

// Committed returns the committed entries of g with an index above after. It returns fault.ErrGap
// if they are no longer available.
func (h pipeHost) Committed(ctx context.Context, g id.Group, after id.Index, bytes int) ([]consensus.Entry, error) {
	entries, err := h.node.groups.CommittedAnywhere(ctx, g, after, bytes)
	if errors.Is(err, consensus.ErrLogCompacted) {
		return nil, fmt.Errorf("%w: the WAL was truncated at its size limit (WAL_RETENTION_SIZE) or to reclaim disk space, "+
			"or no host that has the entries is reachable", fault.ErrGap)
	}
	return entries, err
}

func (h pipeHost) RetentionBudget(g id.Group, after id.Index) pipes.RetentionBudget {
	return h.node.retention.Budget(g, after)
}

func (h pipeHost) RecordHandshake(account string, req replication.HandshakeRequest) {
	h.node.streams.RecordHandshake(account, req)
}

func (h pipeHost) RecordDelivery(r replication.DeliveryRequest, bytes int) {
	h.node.streams.RecordDelivery(r, bytes)
}

func (h pipeHost) RecordRefusal(user string, r pipes.Refusal) { h.node.streams.RecordRefusal(user, r) }

func (h pipeHost) Alarms() []alarm.Alarm { return h.node.alarms.Alarms() }

func (h pipeHost) LeadsMetadata() bool {
	s, _ := h.node.groups.Status(id.Mnode)
	return s.Role == consensus.RoleMaster
}
