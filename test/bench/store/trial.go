package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/tarbitrator/tarbitrator/test/bench/sender"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// trial is one run of a contender, starting from an empty directory.
type trial struct {
	contender
	results *table
	dir     string
	rig     *rig.Rig
	host    string // the host that clients send to
	second  int64  // first unused second
	rows    int64  // acknowledged rows
}

// startTimeout is how long a start may take.
const startTimeout = time.Minute

// preallocationDelay is the time that a new host gets to zero its first WAL segments.
const preallocationDelay = 2 * time.Second

// run starts the contender, measures it, and cleans up.
func (t *trial) run(ctx context.Context, measure func(*trial, context.Context) error) (err error) {
	syscall.Sync() // flush the dirty pages of the previous trial
	if t.dir, err = os.MkdirTemp("", "store"); err != nil {
		return err
	}
	defer os.RemoveAll(t.dir)
	if t.rig, err = rig.New(t.dir, t.pair); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, t.rig.Close()) }()
	if t.peer != nil {
		t.host = rig.A
		return t.peer.runWhile(ctx, t.rig, t.dir, func() error { return measure(t, ctx) })
	}
	if err := t.start(ctx); err != nil {
		return err
	}
	if err := measure(t, ctx); err != nil {
		return err
	}
	return t.expect(ctx, "SELECT COUNT(*) FROM d.m", fmt.Sprintf("[[%d]]", t.rows))
}

// start starts a pair and creates a super table.
func (t *trial) start(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	statements := []string{"CREATE STABLE d.m (ts TIMESTAMP, v DOUBLE, n BIGINT) TAGS (place INT)"}
	if t.pair.TDengine { // it has no vgroup until it has a table
		statements = append(statements, "CREATE TABLE d.t0 USING d.m TAGS (0)")
	}
	if err := sender.Prepare(ctx, t.rig, *vgroups, statements...); err != nil {
		return err
	}
	time.Sleep(preallocationDelay)
	leader, other, err := sender.Leader(ctx, t.rig, *vgroups)
	if t.host = leader; *forwarded {
		t.host = other
	}
	return err
}

// exec runs a statement once.
func (t *trial) exec(ctx context.Context, statement []byte) error {
	return t.expect(ctx, string(statement), `{"code":0,`)
}

func (t *trial) expect(ctx context.Context, statement, want string) error {
	got, err := t.rig.Post(ctx, http.DefaultClient, t.host, statement)
	if err == nil && !strings.Contains(got, want) {
		err = fmt.Errorf("%.60s: got %s, want %s", statement, got, want)
	}
	return err
}

// record adds a result of this trial to the table.
func (t *trial) record(row string, value float64) {
	fmt.Fprintf(os.Stderr, "%s: %s: %s\n", t.name, row, rounded(value))
	t.results.add(row, t.name, value)
}

// retry calls try until it succeeds or startTimeout passes.
func retry(ctx context.Context, try func() error) error {
	for start := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		if err := try(); err == nil || ctx.Err() != nil || time.Since(start) > startTimeout {
			return err
		}
	}
}
