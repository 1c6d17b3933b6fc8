package mnode

import (
	"context"
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file handles a host's request to join the cluster. It runs on the master, in the caller's
// goroutine, and changes the metadata only by proposing command.AdmitDnode.
// A "directory" is a host's identity: the UUID of its data directory.

// Join admits a host by binding its directory u to the dnode created for endPoint. It is
// idempotent, so a host may retry after a lost response. vouched is set if the host
// runs on the machine that it contacted. hostLevel is the feature level of its binary.
func (m *Master) Join(
	ctx context.Context, endPoint string, u id.UUID, vouched bool, hostLevel level.Level,
) (meta.Dnode, *meta.View, error) {
	if _, err := m.Newest(ctx); err != nil {
		return meta.Dnode{}, nil, err
	}

	admit := command.AdmitDnode{EndPoint: endPoint, UUID: u, Vouched: vouched}
	// Check the command against the current View before proposing it, so that a host that retries
	// twice a second does not fill the log with rejected commands.
	v := m.mnode.View()
	d, taken := v.DnodeAt(endPoint)
	if taken && !d.UUID.IsZero() && d.UUID != u {
		if d, running := m.dnodeRunning(d.ID); running {
			return meta.Dnode{}, nil, meta.Errorf(errcode.NotAdmitted, "%s", EndPointTakenMessage(d.ID, d.EndPoint))
		}
	}
	if refusal := admit.Check(v); refusal != nil {
		return meta.Dnode{}, nil, refusal // record nothing: any caller can claim any end point
	}
	if refusal := m.checkHostLevel(endPoint, hostLevel); refusal != nil {
		return meta.Dnode{}, nil, refusal
	}

	result, err := m.propose(ctx, meta.Request{}, admit)
	if err == nil {
		err = result.Error()
	}
	if err != nil {
		return meta.Dnode{}, nil, err
	}

	v = m.mnode.View()
	d, _ = v.DnodeOf(u)
	return d, v, nil
}

// Succeed proposes c if the directory c.Stale has not reported for delay, and reports whether it has. Otherwise the
// caller may be a copy of a directory that is only restarting. It returns an error while that directory runs.
func (m *Master) Succeed(ctx context.Context, c command.SucceedDnode, delay time.Duration) (done bool, _ error) {
	d, _ := m.mnode.View().DnodeOf(c.Stale)
	if _, running := m.dnodeRunning(d.ID); running {
		return false, meta.Errorf(errcode.Conflict, "the original of that directory is running")
	}
	if f := m.Facts(); f.SilenceOf(time.Now(), d) < delay {
		return false, nil
	}

	result, err := m.propose(ctx, meta.Request{}, c)
	if err == nil {
		err = result.Error()
	}
	return err == nil, err
}

// dnodeRunning reports whether the directory of dnode n is connected and reporting, in which case it
// must not be replaced.
func (m *Master) dnodeRunning(n id.Host) (meta.Dnode, bool) {
	f, v := m.Facts(), m.mnode.View()
	d, _ := v.Dnode(n)
	linked := d.UUID == m.cfg.Self || m.executor.Linked(d.UUID)
	r, fresh := f.FreshReport(time.Now(), n)
	return d, fresh && linked && r.UUID == d.UUID
}

// EndPointTakenMessage returns the message for a host whose end point belongs to a running member, as happens
// when the configuration was copied from that member.
func EndPointTakenMessage(d id.Host, endPoint string) string {
	return fmt.Sprintf("dnode %d is already running at %s on another machine, with its own data directory: "+
		"set fqdn here to this machine's own name, and restart tnode", d, endPoint)
}
