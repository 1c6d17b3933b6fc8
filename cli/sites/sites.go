// Package sites implements tnode switchover, tnode placement and tnode drill.
//
// The cluster runs a switchover and holds its state. The commands only start, watch and cancel it,
// so it ends in the same way if the command is killed.
package sites

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

const (
	pollInterval    = 50 * time.Millisecond
	maxPollInterval = 500 * time.Millisecond
	// cutOffPolls is how often in a row a host may report a group without a master before it seems
	// to be cut off. A few such reports are normal during leader transfers.
	cutOffPolls = 60
	// waitTimeout limits a wait for the pre-checks to pass, or for masters to return to the primary
	// site. It covers the longest time that a leader keeps the arbitrator engaged (R18).
	waitTimeout = 40 * time.Second
)

// A Tool runs commands against one cluster. It is not safe for concurrent use.
type Tool struct {
	Client *client.Client
	Hosts  []string  // hosts to query; if one fails, the next is used
	Out    io.Writer // Drill writes to it from two goroutines

	current    int // index in Hosts
	leaderless int // consecutive responses in which a group had no master
}

// ShowPlacement prints the primary site and the rules, as JSON that ApplyPlacement accepts.
func (t *Tool) ShowPlacement(ctx context.Context) error {
	m, err := t.mode(ctx)
	if err != nil {
		return err
	}
	return screen.JSON(t.Out, m.Placement)
}

// ApplyPlacement replaces the primary site and all rules. If the cluster cannot meet them, it returns
// the reason and nothing changes.
func (t *Tool) ApplyPlacement(ctx context.Context, json string) error {
	if err := t.exec(ctx, (&sql.AlterPlacement{JSON: json}).String()); err != nil {
		return err
	}
	t.print("applied", "masters and replicas move in the background; see tnode status")
	return nil
}

func (t *Tool) print(label, text string) {
	var p screen.Page
	p.Field(label, text)
	_, _ = io.WriteString(t.Out, p.String()) // a closed terminal must not stop a rollback
}

// exec runs an idempotent statement, and repeats it once if its host fails.
func (t *Tool) exec(ctx context.Context, statement string) error {
	_, err := t.Client.Exec(ctx, statement)
	if errors.Is(err, client.ErrUnknownOutcome) {
		_, err = t.Client.Exec(ctx, statement)
	}
	return err
}

// queryAnyHost sends a request to one host after another, until it succeeds. If all hosts fail, it prefers an
// error response to a connection error.
func queryAnyHost[T any](ctx context.Context, t *Tool, request func(ctx context.Context, host string) (T, error)) (zero T, best error) {
	for range t.Hosts {
		response, err := request(ctx, t.Hosts[t.current])
		if err == nil {
			return response, nil
		}
		if !errors.As(best, new(*client.Error)) {
			best = err
		}
		t.nextHost()
	}
	return zero, best
}

func (t *Tool) nextHost() { t.current = (t.current + 1) % len(t.Hosts) }

// mode returns one host's view of the sites. If the host seems to be cut off, the next request goes
// to another one.
func (t *Tool) mode(ctx context.Context) (*client.ReplicationMode, error) {
	m, err := queryAnyHost(ctx, t, t.Client.ReplicationMode)
	if err != nil || m.State != "unknown" {
		t.leaderless = 0
		return m, err
	}

	t.leaderless++
	if t.leaderless%cutOffPolls == 0 {
		t.nextHost()
	}
	return m, nil
}

// hasCode reports whether err is an error response with this code.
func hasCode(err error, code int) bool {
	refused, ok := errors.AsType[*client.Error](err)
	return ok && refused.Code == code
}

// polls yields at once, and then repeatedly until ctx ends. It pauses longer after a slow iteration,
// because the status of a large cluster is expensive, and polling it would delay writes.
func polls(ctx context.Context) func(yield func() bool) {
	return func(yield func() bool) {
		for {
			began := time.Now()
			if !yield() {
				return
			}
			pause := min(max(10*time.Since(began), pollInterval), maxPollInterval)
			if loop.Pause(ctx, pause) != nil {
				return
			}
		}
	}
}
