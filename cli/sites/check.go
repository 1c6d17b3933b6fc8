package sites

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// This file requests and prints the pre-checks of a switchover, a planned change of the primary site.

// Check repeats failing pre-checks. One slow response takes a group out of mode sync until the
// arbitrator is released (R18), and the report of that can take another second.
const (
	checkAttempts = 4
	checkPause    = time.Second
)

// Check prints the pre-checks of a switchover to a site, and returns an error if one fails.
func (t *Tool) Check(ctx context.Context, to string) error {
	return t.check(ctx, siteHandover{t}, to)
}

func (t *Tool) check(ctx context.Context, h handover, to string) error {
	for attempt := 1; ; attempt++ {
		checks, err := h.checks(ctx, to)
		if err != nil {
			return err
		}
		if attempt == checkAttempts || !slices.ContainsFunc(checks, client.Check.Failed) {
			return t.printChecks(checks)
		}
		if err := loop.Pause(ctx, checkPause); err != nil {
			return err
		}
	}
}

// AwaitReady waits until the pre-checks pass. If they do not within waitTimeout, it prints them and
// returns an error.
func (t *Tool) AwaitReady(ctx context.Context, to string) error {
	return t.awaitReady(ctx, siteHandover{t}, to)
}

func (t *Tool) awaitReady(ctx context.Context, h handover, to string) error {
	deadline := time.Now().Add(waitTimeout)
	for range loop.NowAndEvery(ctx, 5*pollInterval) {
		checks, err := h.checks(ctx, to)
		if err != nil || !slices.ContainsFunc(checks, client.Check.Failed) {
			return err
		}
		if time.Now().After(deadline) {
			return t.printChecks(checks)
		}
	}
	return ctx.Err()
}

func (t *Tool) printChecks(checks []client.Check) (err error) {
	for _, c := range checks {
		result := "pass"
		if c.Failed() {
			result, err = "fail", errors.New("a pre-check failed, so no master was moved")
		}
		t.print(result, c.Name)
		for _, problem := range c.Problems {
			t.print("  because", problem)
		}
	}
	return err
}

func (t siteHandover) checks(ctx context.Context, to string) ([]client.Check, error) {
	return queryAnyHost(ctx, t.Tool, func(ctx context.Context, host string) ([]client.Check, error) {
		return t.Client.CheckSwitchover(ctx, host, to)
	})
}
