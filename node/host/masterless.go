package host

import (
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loglimit"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host/watermark"
	"github.com/tarbitrator/tarbitrator/node/rpc"
)

// This file lets a replica without a master answer a client that asks for it. That is the only exception to I8.
//
// The answer states until when it is complete. The timestamp of the last entry would not do: it is hours old
// in an idle vgroup, and a pipe or a split can push it ahead. Instead, while there are masters, the host
// reads the clock and then asks each master for its index behind a read barrier. The pair is a watermark.Mark.
// A deposed leader fails the barrier, and a follower counts a mark only once it has applied that index.
//
// The metadata has marks too, and they limit those of every vgroup. A host that has missed a split, or the
// replacement of a database, therefore states a time before that change.

const (
	// markPausePerGroup lengthens the interval between marks on a host with many groups, to 20 barriers a second.
	markPausePerGroup = 50 * time.Millisecond
	// markTimeout limits the barriers of one host. The call gets twice as long, so that it returns those that have passed.
	markTimeout = time.Second
)

// positions is the response to methodPositions.
type positions struct {
	Now     hlc.Timestamp         // the clock of the responding host before its barriers
	Applied map[id.Group]id.Index // of the groups that it leads
}

// collectWatermarks adds a mark for the metadata and for each local vgroup, about once a second.
func (h *Host) collectWatermarks(ctx context.Context) error {
	log := loglimit.New(h.log)
	keep := func(g id.Group) bool { return g == id.Mnode || h.replicas.get(g).state != stateAbsent }
	for pause := h.cfg.Interval; loop.Tick(ctx, pause) == nil; {
		// The successors of a split get no marks before the switch: the writes are still acknowledged elsewhere.
		view, groups := h.View(), []id.Group{id.Mnode}
		for g := range h.Shards() {
			if group, _ := view.Group(g); view.Serves(group) {
				groups = append(groups, g)
			}
		}
		pause = max(h.cfg.Interval, time.Duration(len(groups))*markPausePerGroup)

		if !h.addWatermarks(ctx, view, groups) {
			continue
		}
		if err := h.watermarks.Save(keep); err != nil {
			log.Warn("saving the watermarks failed; after a restart, reads without a master will state too early a time", "err", err)
		}
	}
	return nil
}

// addWatermarks asks every connected host for the positions of groups, and reports whether it got any.
// This host comes last, and each mark gets the earliest clock so far. One clock that is ahead thus has no effect.
func (h *Host) addWatermarks(ctx context.Context, view *meta.View, groups []id.Group) (added bool) {
	var hosts []id.UUID
	for _, d := range view.CurrentDnodes() {
		if d.UUID != h.Self() && h.linkStates().Connected(d.UUID) {
			hosts = append(hosts, d.UUID)
		}
	}

	now := h.now()
	for _, target := range append(hosts, h.Self()) {
		call, cancel := context.WithTimeout(ctx, 2*markTimeout)
		p, err := methodPositions.Ask(call, h.try, target, id.Mnode, groups)
		cancel()
		if err != nil {
			continue // its groups keep their older marks
		}

		now = min(now, p.Now)
		for g, index := range p.Applied {
			h.watermarks.Add(watermark.Mark{Group: g, Index: index, Time: now}, h.appliedIndex(view, g))
			added = true
		}
	}
	return added
}

// servePositions runs a read barrier in each of the groups that this host leads.
func (h *Host) servePositions(ctx context.Context, _ id.Group, groups []id.Group) (positions, error) {
	ctx, cancel := context.WithTimeout(ctx, markTimeout)
	defer cancel()
	p := positions{Now: h.now(), Applied: map[id.Group]id.Index{}}
	var mu sync.Mutex // guards p.Applied

	var barriers sync.WaitGroup
	for _, g := range groups {
		status, _ := h.groups.Status(g)
		r := h.replicas.get(g)
		if status.Leader != h.Self() || r.state != stateRunning {
			continue
		}
		barriers.Go(func() {
			if h.groups.Read(ctx, g) == nil {
				mu.Lock()
				defer mu.Unlock()
				p.Applied[g] = r.open.Applied() // that of the status may be a tick old
			}
		})
	}
	barriers.Wait()
	return p, nil
}

// appliedIndex returns the index that the local state of g has reached. For the metadata, that state is view.
func (h *Host) appliedIndex(view *meta.View, g id.Group) id.Index {
	if g == id.Mnode {
		return view.Index
	}
	status, _ := h.groups.Status(g)
	return status.Applied
}

// Reasons why a replica cannot answer without a master.
var (
	errRetired   = errors.New("this host was removed from its cluster, or the cluster was rebuilt elsewhere")
	errNoCopy    = errors.New("this host has no complete copy of the vgroup")
	errReplaying = errors.New("this host is still applying its log")
)

// completeUntil returns a time such that the local replica of g has every write that was acknowledged before it.
func (h *Host) completeUntil(view *meta.View, g id.Group) (time.Time, error) {
	group, _ := view.Group(g)
	member, isMember := group.MemberByUUID(h.Self())
	status, runs := h.groups.Status(g)
	metadata, _ := h.groups.Status(id.Mnode) // zero if this host has no replica of it
	isCurrent := isMember && member.Replica == status.Self && view.Serves(group) && !view.DirectoryLost(member)
	switch {
	case h.record.Retired(), h.CheckNotSucceeded() != nil:
		return time.Time{}, errRetired
	case !isCurrent, member.Joining, member.Leaving, !runs, !status.Formed, status.Faulty != nil:
		return time.Time{}, errNoCopy
	case status.Behind, status.Applied < status.Commit, metadata.Applied < metadata.Commit:
		return time.Time{}, errReplaying
	}

	db, _ := view.DatabaseOf(group)
	until := Horizon(h.watermarks, db, g, status.Applied, view.Index)
	if until == 0 {
		return time.Time{}, errNoCopy
	}
	return until.Time(), nil
}

// Horizon returns the time until which a host has every acknowledged write of the vgroup g of db, or zero if that is
// unknown. The host has the committed entries up to applied in g, and up to metadata in the mnode.
func Horizon(marks *watermark.Table, db meta.Database, g id.Group, applied, metadata id.Index) hlc.Timestamp {
	until := min(marks.CompleteUntil(g, applied), marks.CompleteUntil(id.Mnode, metadata))

	// There is no mark just after an upgrade or the creation of a vgroup. The successor of a split may then still lack its rows.
	if until != 0 || db.Grown {
		return until
	}
	return hlc.At(db.Created)
}

// Horizons returns the time until which each local vgroup without a master is complete, if that is known. It does not block.
func (h *Host) Horizons() map[id.Group]hlc.Timestamp {
	view, horizons := h.View(), map[id.Group]hlc.Timestamp{}
	for g := range h.Shards() {
		if status, _ := h.groups.Status(g); !status.Leader.IsZero() {
			continue
		}
		if until, err := h.completeUntil(view, g); err == nil {
			horizons[g] = hlc.At(until)
		}
	}
	return horizons
}

// LastMaster returns the last time at which this host saw a master of the metadata, also before its start, or
// zero. After a power cut the time is too early by the writes that the kernel had not flushed.
func (h *Host) LastMaster() hlc.Timestamp {
	return h.watermarks.CompleteUntil(id.Mnode, math.MaxUint64)
}

// LastFollowed returns the last time at which this process knew another host as the master of the metadata, or zero.
// It is also zero on a host without a replica of the metadata, which never becomes that master.
func (h *Host) LastFollowed() time.Time {
	if m := h.localMnode(); m != nil {
		return m.mnode.LastFollowed()
	}
	return time.Time{}
}

// ConfirmMaster returns nil if a majority confirms that this host is the master of the metadata.
func (h *Host) ConfirmMaster(ctx context.Context) error { return h.groups.Read(ctx, id.Mnode) }

// LacksMaster reports whether a replica of this host, other than a faulty one, knows no master. It does not block.
func (h *Host) LacksMaster() bool {
	view := h.View()
	return slices.ContainsFunc(view.Groups, func(g meta.Group) bool {
		_, isMember := g.MemberByUUID(h.Self())
		status, _ := h.groups.Status(g.ID)
		return isMember && view.Serves(g) && status.Faulty == nil && status.Leader.IsZero()
	})
}

// isMasterless reports whether the local replica of g has known no leader for longer than a failover takes.
func (h *Host) isMasterless(g id.Group) bool {
	status, _ := h.groups.Status(g)
	return status.Leader.IsZero() && status.Leaderless >= 3*h.cfg.Interval
}

// AdmitStaleRead reports whether the request of ctx may read the local replica of g without a barrier.
// If so, it records the time of the answer in the request's rpc.StaleRead. It does not block.
func (h *Host) AdmitStaleRead(ctx context.Context, g id.Group) bool {
	if !rpc.AcceptsStale(ctx) || !h.isMasterless(g) {
		return false
	}
	until, err := h.completeUntil(h.View(), g)
	if err != nil {
		return false
	}

	return rpc.StaleReadOf(ctx).Admit(h.earliestTime(until))
}

// DateMetadata records the time of this host's metadata in the rpc.StaleRead of ctx, if the request accepts
// stale reads and the metadata has no master. Statements such as SHOW DATABASES read no vgroup. It does not block.
func (h *Host) DateMetadata(ctx context.Context) {
	if !rpc.AcceptsStale(ctx) {
		return
	}
	_, hasReplica := h.groups.Status(id.Mnode)
	cutOff := !hasReplica && h.noMaster(time.Now())
	if !cutOff && !h.isMasterless(id.Mnode) {
		return
	}

	view := h.View()
	if until := h.watermarks.CompleteUntil(id.Mnode, view.Index); until != 0 {
		rpc.StaleReadOf(ctx).Admit(h.earliestTime(until.Time()))
	}
}

// earliestTime lowers until to the time of each vgroup without a master. A query may reach further vgroups
// after its response has begun, so its time must hold for all of them.
func (h *Host) earliestTime(until time.Time) time.Time {
	for _, horizon := range h.Horizons() {
		if t := horizon.Time(); t.Before(until) {
			until = t
		}
	}
	return until
}

// staleAdvice returns the remedy for a client's read that has found no master of g, or "" for other requests.
func (h *Host) staleAdvice(ctx context.Context, g id.Group) string {
	if rpc.StaleReadOf(ctx) == nil || g == id.Mnode {
		return ""
	}
	if _, err := h.completeUntil(h.View(), g); err != nil {
		return "--stale cannot help here: " + err.Error()
	}
	if rpc.AcceptsStale(ctx) {
		return "send the query again"
	}
	return rpc.StaleRemedy
}

// setRetired durably records whether this host has learnt that its cluster continues without it. After a
// restart, the host may be unable to reach any machine that has this information.
func (h *Host) setRetired(retired bool) {
	if err := h.record.SetRetired(retired); err != nil {
		h.log.Error("saving whether this host was removed failed", "removed", retired, "err", err)
	}
}
