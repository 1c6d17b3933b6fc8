package node

import (
	"cmp"
	"context"
	"log/slog"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

const (
	// purgeEvery is how often the trash is looked at. A database that is purged has left
	// the disk by the next look.
	purgeEvery = time.Second
	// longestDoubt bounds for how long the wall clock must say that a grace is over. A host
	// that starts years ahead and is set right a minute later purges nothing.
	longestDoubt = 10 * time.Minute
)

// purger ends the grace of dropped databases and tables: when it is over, or when this
// host's disk needs the room. It has no way of its own to remove anything: it says PURGE.
type purger struct {
	trash func() []kept // the oldest drop first
	tight func() bool   // the disk needs room
	purge func(context.Context, sql.Dropped) error
	log   *slog.Logger

	// ---- owned by run ----
	overdue map[sql.Dropped]time.Duration // for how long each has been seen to be
	failing bool
}

// kept is something in the trash, as one host sees it.
type kept struct {
	sql.Dropped
	until int64 // milliseconds since 1970
	led   bool  // this host leads the group that records it, so its clock counts
	here  bool  // it takes room on this host
}

func (p *purger) run(ctx context.Context) error {
	for loop.Pause(ctx, purgeEvery) == nil {
		p.look(ctx, time.Now())
	}
	return nil
}

// look purges what is due. For room it purges no more than one database: that may be enough.
func (p *purger) look(ctx context.Context, now time.Time) {
	overdue, tight, failed := map[sql.Dropped]time.Duration{}, p.tight(), false
	for _, k := range p.trash() {
		if now.UnixMilli() >= k.until {
			overdue[k.Dropped] = p.overdue[k.Dropped] + purgeEvery
		}
		level, why := slog.LevelInfo, "dropGrace is over"
		switch grace := time.Duration(k.until-k.ID) * time.Millisecond; {
		case k.led && overdue[k.Dropped] > min(grace/10, longestDoubt):
		case k.here && tight:
			level, why, tight = slog.LevelWarn, "the disk needs the room", k.Of.Name != ""
		default:
			continue
		}
		err := p.purge(ctx, k.Dropped)
		if err == nil {
			p.log.Log(ctx, level, "dropped data is removed for good", "what", k.Dropped, "reason", why)
		} else if !p.failing && !failed && ctx.Err() == nil {
			p.log.Warn("dropped data can't be removed now", "what", k.Dropped, "err", err)
		}
		failed = failed || err != nil
	}
	p.overdue, p.failing = overdue, failed
}

// trash lists the dropped databases, and the dropped tables of this host's replicas.
func (n *Node) trash() []kept {
	leads := func(g id.Group) bool {
		s, _ := n.groups.Status(g)
		return s.Role == consensus.RoleMaster
	}
	has := func(g id.Group) bool {
		_, ok := n.host.Shard(g)
		return ok
	}
	var list []kept
	view := n.host.View()
	for _, t := range view.Trash {
		list = append(list, kept{sql.Dropped{Of: sql.TableName{Database: t.Name}, ID: t.Dropped}, t.Until, leads(id.Mnode), slices.ContainsFunc(t.Groups, has)})
	}
	places := map[sql.Dropped]int{} // a super table is in every vgroup
	for _, g := range view.Vgroups("") {
		v, ok := cluster{Host: n.host}.Vnode(g.ID)
		if !ok {
			continue
		}
		led := leads(g.ID)
		for _, t := range v.Trashed() {
			d := sql.Dropped{Of: sql.TableName{Database: g.Database, Name: t.Name}, ID: t.Dropped}
			if i, listed := places[d]; listed {
				list[i].led = list[i].led || led
				continue
			}
			places[d] = len(list)
			list = append(list, kept{d, t.Until, led, true})
		}
	}
	slices.SortStableFunc(list, func(a, b kept) int { return cmp.Compare(a.ID, b.ID) })
	return list
}
