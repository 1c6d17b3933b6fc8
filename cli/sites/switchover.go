package sites

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file starts a switchover, which makes the other site primary and moves all leaders there.
// The cluster does the work, and the tool polls its status (Tool.mode) until the end.
// [meta.Switchover] shows its states.
//
// Invariant: the outcome comes from the cluster's record of the switchover. A host can be behind, so
// a record with an earlier number is ignored.

// followTimeout exceeds the mnode leader's own timeout, which starts again with each new leader.
const followTimeout = 2 * time.Minute

// Switchover runs the pre-checks and makes a site the primary one, or attaches to a running
// switchover to that site. It returns the time from the start until a host reported all masters
// there. If ctx ends, it requests a rollback and waits for it. A rollback is returned as an error.
func (t *Tool) Switchover(ctx context.Context, to string) (time.Duration, error) {
	m, err := t.mode(ctx)
	switch {
	case err != nil:
		return 0, err
	case m.Switchover.Moving && m.Switchover.To == to:
		t.print("attached", fmt.Sprintf("switchover %d to site %s is running; Ctrl-C rolls it back", m.Switchover.Number, to))
		return t.follow(ctx, to, m.Switchover.Number, time.Now())
	case m.PrimarySite == to && leadsAll(m, to):
		t.print("done", "site "+to+" is already primary")
		return 0, nil
	}
	if err := t.Check(ctx, to); err != nil {
		return 0, err
	}
	return t.switchTo(ctx, to)
}

// switchTo is Switchover after the pre-checks, which have also refreshed the host's metadata.
func (t *Tool) switchTo(ctx context.Context, to string) (time.Duration, error) {
	before, err := t.mode(ctx)
	if err != nil {
		return 0, err
	}
	began, number := time.Now(), before.Switchover.Number+1
	detached := context.WithoutCancel(ctx) // a cancelled statement might still start the switchover
	if err := t.exec(detached, (&sql.Switchover{To: to}).String()); err != nil {
		// The first attempt may have succeeded on a host that then failed.
		if m, _ := t.mode(detached); m == nil || m.Switchover.Number < number || m.Switchover.To != to {
			return 0, err
		}
	}
	t.print("started", fmt.Sprintf("switchover from site %s to site %s", before.PrimarySite, to))
	return t.follow(ctx, to, number, began)
}

// follow waits for the end of the switchover whose number is at least minNumber.
func (t *Tool) follow(ctx context.Context, to string, minNumber uint64, began time.Time) (took time.Duration, err error) {
	detached, cancel := context.WithTimeout(context.WithoutCancel(ctx), followTimeout)
	defer cancel()

	count := masterCountPrinter{tool: t}
	for range polls(detached) {
		var m *client.ReplicationMode
		if m, err = t.mode(detached); err != nil && ctx.Err() != nil {
			break // interrupted, but no host is reachable to request a rollback
		}
		if err != nil || m.Switchover.Number < minNumber {
			continue
		}

		count.print(m)
		if took == 0 && leadsAll(m, to) {
			took = time.Since(began)
		}
		switch s := m.Switchover; {
		case s.To != to:
			return 0, fmt.Errorf("another command has since started a switchover to site %s", s.To)
		case s.Failure != "":
			t.print("rollback", s.Failure)
			return 0, errors.Join(fmt.Errorf("the switchover was rolled back to site %s: %s", s.From, s.Failure),
				count.await(detached, s.From))
		case !s.Moving:
			if took == 0 { // this host has yet to learn of the last transfers
				if err := count.await(detached, to); err != nil {
					return 0, err
				}
				took = time.Since(began)
			}
			t.print("done", fmt.Sprintf("site %s is primary; its hosts led all groups after %d ms", to, took.Milliseconds()))
			return took, nil
		case ctx.Err() != nil:
			if err := t.exec(detached, fmt.Sprint("KILL TRANSACTION ", s.Number)); err != nil && !hasCode(err, int(errcode.NoTransaction)) {
				return 0, fmt.Errorf("roll back switchover %d, which may still be running: %w", s.Number, err)
			}
		}
	}

	unknown := errors.New("the outcome is unknown; the cluster completes the switchover or rolls it back by itself: see tnode status")
	return 0, errors.Join(unknown, err)
}

// leadsAll reports whether every group has its master in site.
func leadsAll(m *client.ReplicationMode, site string) bool {
	for _, s := range m.Sites {
		if s.Name == site {
			return s.Masters == m.Groups
		}
	}
	return false
}

// A masterCountPrinter prints the number of masters in each site whenever it changes.
type masterCountPrinter struct {
	tool *Tool
	last string
}

func (c *masterCountPrinter) print(m *client.ReplicationMode) {
	var counts []string
	for _, s := range m.Sites {
		counts = append(counts, fmt.Sprintf("%d in site %s", s.Masters, s.Name))
	}
	if line := strings.Join(counts, ", "); line != c.last {
		c.last = line
		c.tool.print("masters", line)
	}
}

// await waits for up to waitTimeout until the primary site has all masters.
func (c *masterCountPrinter) await(ctx context.Context, primary string) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	for range polls(ctx) {
		if m, err := c.tool.mode(ctx); err == nil && m.PrimarySite == primary {
			if c.print(m); leadsAll(m, primary) {
				return nil
			}
		}
	}
	return fmt.Errorf("site %s is primary, but some masters move there only when its hosts are in sync: see tnode status", primary)
}
