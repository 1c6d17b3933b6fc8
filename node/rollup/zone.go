package rollup

import (
	"context"
	"maps"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/timezone"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

// This file keeps a change of a time zone's rules from storing a day twice. Such a change moves the start of
// a day, usually by an hour. Hosts whose rules differ do not write one target, and a result that was stored under
// earlier rules counts as that of the nearest window.

// A zoneClaim states the rules by which a pass computes its windows, and the times for which they matter.
type zoneClaim struct {
	Name     string
	Rules    timezone.Rules
	From, To time.Time
}

// zoneClaim returns the claim for the windows that end at or before to, or nil if they do not depend on the zone.
func (p *pass) zoneClaim(to int64) *zoneClaim {
	zone := p.session.Zone
	rules := p.service.Router.ZoneRules(zone)
	if !p.FollowsZone() || rules == nil {
		return nil
	}
	return &zoneClaim{zone.String(), rules, p.precision.Time(p.vnode.OldestWritable(0)), p.precision.Time(to)}
}

// checkZone returns an error if this host would place a window of c elsewhere.
func (s *Service) checkZone(c *zoneClaim) error {
	own, err := timezone.Load(c.Name)
	if err != nil {
		return err
	}
	other, err := timezone.LoadWith(c.Name, c.Rules)
	if err != nil {
		return err
	}

	at, differ := timezone.FirstDifference(s.Router.SenderZone(own), s.Router.SenderZone(other), c.From, c.To)
	if !differ {
		return nil
	}
	self, _ := s.Host.View().DnodeOf(s.Host.Self())
	return invalid("%s has other rules for the time zone %s from %s on: update tzdata on all hosts, and restart each; "+
		"the stream then catches up", self.EndPoint, c.Name, at.UTC().Format(time.DateOnly))
}

// loadStored reads the stored rows of the windows in span. The first value of a row is its stored time,
// which differs from the start of its window if the rules of the zone have changed.
func (c *comparison) loadStored(ctx context.Context, span block.Range) (err error) {
	read := span
	if c.FollowsZone() {
		read = block.Range{From: c.window(span.From - 1).From, To: c.window(span.To).To}
	}
	c.stored, err = c.collect(ctx, c.memory, c.definition.stored(c.pr.columns, c.childNames(c.tables), read))
	if err != nil || !c.FollowsZone() {
		return err
	}

	for _, rows := range c.stored {
		for at, row := range rows {
			if start := c.nearestStart(at); rows[start] == nil {
				delete(rows, at)
				rows[start] = row
				if start == span.To { // otherwise the rows between the two starts would be in no result
					c.stale = c.stale.Union(block.Ranges{c.window(start)}.Within(c.bounds.From, c.bounds.To))
				}
			}
		}
		maps.DeleteFunc(rows, func(start int64, _ []col.Value) bool { return start < span.From || start >= span.To })
	}
	return nil
}

// nearestStart returns the start of a window that is nearest to ts.
func (g grid) nearestStart(ts int64) int64 {
	w := g.window(ts)
	if w.To-ts < ts-w.From {
		return w.To
	}
	return w.From
}

// move handles a result that is stored at another time than the start of its window. It replaces the result as
// a whole, or keeps it.
func (s sourceTable) move(ctx context.Context, pr *projection, row, old []col.Value, v verdict) error {
	isReplaced := v == replace && isReturned(row)
	if isReplaced || v == remove {
		s.target.remove(s.table, old[0].Int, false)
	}
	if !isReplaced {
		return nil
	}
	s.stale = s.stale.Union(block.Ranges{s.window(row[0].Int - 1)}.Within(s.bounds.From, s.bounds.To)) // its end has moved too
	return s.target.add(ctx, s.table, pr, row, nil)
}
