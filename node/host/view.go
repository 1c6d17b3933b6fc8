package host

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/consensus/terms"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host/record"
)

// This file keeps Host.view current. A View is an immutable copy of the metadata, which the Raft
// group called mnode replicates. Views arrive in any order and in any goroutine:
//
//	followMnode    from the local mnode replica
//	servePush      pushed by the mnode leader
//	adoptEncoded   in a response of the mnode leader, such as to Refresh
//	fetchView      from any member, if this host has no View at all
//
// Invariant: a View is never replaced by an older one. After New, only adopt writes Host.view, and
// it holds Host.viewMu. Readers take no lock.

// View returns the newest metadata that this host has. It does not block.
func (h *Host) View() *meta.View { return h.view.Load() }

// adopt replaces the current View with v if v is newer.
func (h *Host) adopt(v *meta.View) {
	h.viewMu.Lock()
	newer := v != nil && v.After(h.view.Load())
	if newer {
		h.groups.Place(placementOf(v)) // first, so that the placement policy is in force once v is visible
		h.view.Store(v)
	}
	h.viewMu.Unlock()
	if newer {
		h.announceView(v)
		h.viewChanged.Notify()
		h.serveWith(v)
		h.wakeReconcile.Wake()
	}
}

func (h *Host) announceView(v *meta.View) {
	if h.cfg.OnView != nil {
		h.cfg.OnView(v)
	}
}

// Watch returns a channel that is closed when the View next changes.
func (h *Host) Watch() <-chan struct{} { return h.viewChanged.Watch() }

// followMnode adopts each View that the local mnode replica produces.
func (h *Host) followMnode(ctx context.Context, m *mnode.Mnode) error {
	for {
		changed := m.Watch()
		h.adopt(m.View())
		h.wakeReport.Wake()
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}

// Refresh fetches the newest View from the mnode leader. The result includes every change that
// was committed before the call.
func (h *Host) Refresh(ctx context.Context) (*meta.View, error) {
	body := binary.LittleEndian.AppendUint64(nil, uint64(h.View().Index))
	reply, err := h.Forward(ctx, id.Mnode, methodView, body)
	if err != nil {
		return nil, err
	}
	if err := h.adoptEncoded(reply); err != nil {
		return nil, err
	}
	return h.View(), nil
}

// adoptEncoded adopts the View in a response of the mnode leader. The response has none if
// this host's View is up to date.
func (h *Host) adoptEncoded(view []byte) error {
	if len(view) == 0 {
		return nil
	}
	v, err := meta.DecodeView(view)
	if err != nil {
		return err
	}
	return h.adoptRemote(v)
}

// EncodeView encodes v for another host's adoptRemote.
func (h *Host) EncodeView(v *meta.View) ([]byte, error) {
	s, _ := h.groups.Status(id.Mnode)
	sent := *v
	sent.Terms = s.Terms.Encode()
	return meta.EncodeView(&sent)
}

// adoptRemote adopts a View from another host, unless that host's mnode log conflicts with the local
// one. Such a View can arrive before Raft detects the divergence, and could remove replicas whose rows
// exist nowhere else (R53 in docs/internals/quorum.md).
func (h *Host) adoptRemote(v *meta.View) error {
	theirs, err := terms.Decode(v.Terms)
	if err != nil {
		return fmt.Errorf("decode view %d: %w", v.Index, err)
	}
	isCreatedMnode := func(e record.Entry) bool { return e.Group == id.Mnode && e.Phase == record.PhaseCreated }
	stored := slices.ContainsFunc(h.record.Replicas(), isCreatedMnode)
	if stored && h.replicas.get(id.Mnode).state == stateAbsent {
		return fmt.Errorf("compare view %d: the local mnode replica has not started yet", v.Index)
	}
	own, _ := h.groups.Status(id.Mnode)
	if err := own.Terms.Compare(theirs); err != nil {
		return fmt.Errorf("view %d has diverged from the local metadata: %w", v.Index, err)
	}
	v.Terms = nil
	h.adopt(v)
	return nil
}

// serveView answers Refresh. body is the index of the caller's View; the reply is empty if that is current.
func (h *Host) serveView(ctx context.Context, _ id.UUID, _ id.Group, body []byte) ([]byte, error) {
	if len(body) != 8 {
		return nil, errors.New("read request for the view: want 8 bytes")
	}
	m, err := h.requireMnode()
	if err != nil {
		return nil, err
	}
	v, err := m.Newest(ctx)
	if err != nil || v.Index <= id.Index(binary.LittleEndian.Uint64(body)) {
		return nil, err
	}
	return h.EncodeView(v)
}

// servePush adopts a View pushed by the mnode leader. After a long outage the leader may be
// missing from the local View, so only senders that are known to be dropped are rejected.
func (h *Host) servePush(_ context.Context, from id.UUID, body []byte) ([]byte, error) {
	if d, _ := h.View().DnodeOf(from); d.Dropped {
		return nil, fmt.Errorf("dnode %d was dropped", d.ID)
	}
	v, err := meta.DecodeView(body)
	if err != nil {
		return nil, err
	}
	if v.Cluster.ID != h.record.Identity().Cluster {
		return nil, fmt.Errorf("view belongs to another cluster (%d)", v.Cluster.ID)
	}
	return nil, h.adoptRemote(v)
}

// fetchView gets a View for a cluster member that has none, because its cache is damaged or it was
// killed between joining and writing the cache. Such a host knows neither its peers nor the
// mnode, and the leader does not push a View twice. So it asks every connected member: those
// that dial it, and those that watchForeignHosts finds at firstEp and secondEp. Any View
// will do, since the response to the first report brings the newest.
func (h *Host) fetchView(ctx context.Context) error {
	for round := 0; loop.Pause(ctx, joinRetryInterval) == nil && h.View().Cluster.ID == 0; round++ {
		if round == 0 {
			h.log.Info("no cached view; asking other members for one")
		}
		for _, l := range h.net.Links() {
			if l.State == peer.LinkUp && h.View().Cluster.ID == 0 {
				h.stopIfRejected(h.fetchViewFrom(ctx, l.Remote.UUID))
			}
		}
	}
	return nil
}

func (h *Host) fetchViewFrom(ctx context.Context, member id.UUID) error {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	reply, err := h.Ask(ctx, member, id.Mnode, methodCachedView, nil)
	if err == nil {
		_, err = h.servePush(ctx, member, reply)
	}
	return err
}

// serveCachedView answers fetchViewFrom with this host's View, which may be stale.
func (h *Host) serveCachedView(context.Context, id.UUID, id.Group, []byte) ([]byte, error) {
	return meta.EncodeView(h.View())
}
