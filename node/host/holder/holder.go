// Package holder keeps a resource active while this process holds a lease. The resource is a virtual
// IP address or a command. In both cases the kernel ends it in time if the process is killed or
// frozen, which requires Linux.
//
// The package is the shell around lease.Claim. Its times are readings of CLOCK_BOOTTIME.
package holder

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"math/rand/v2"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/lease"
	"github.com/tarbitrator/tarbitrator/internal/loop"
)

// A Resource is the work that a lease protects. It is used by one goroutine.
type Resource interface {
	// Check returns an error if this process should not hold the lease.
	Check() error
	// Hold starts or continues the work. The work must end before expiry without a further call.
	Hold(token uint64, expiry time.Duration) error
	// Stop ends the work, if it is active. If it returns nil, a successor may start at once.
	Stop() error
}

// A Candidate competes for one lease.
type Candidate struct {
	Request  lease.Request // Run chooses the session
	Resource Resource
	Send     func(context.Context, lease.Request) (lease.Reply, error)
	// Fatal reports whether an error of Send or of the Resource ends Run. Other errors are retried.
	Fatal func(error) bool
	Log   *slog.Logger

	nextWarning  time.Duration
	slowRenewals int // consecutive results errSlowRenewal
}

// An ExitError reports that a command has ended by itself, or could not be started.
type ExitError struct {
	Code int   // the exit code, as a shell would report it
	Err  error // why the command could not be started, or nil
}

// Error implements error.
func (e *ExitError) Error() string { return "the command has ended" }

const (
	releaseTimeout  = time.Second
	warningInterval = time.Minute
	maxSlowRenewals = 5 // after more, the lease is released, because another host may be faster
)

// errSlowRenewal is returned by a Hold that came too late to have an effect.
var errSlowRenewal = errors.New("renewals take too long to keep the address: raise serviceAddressLease")

// Run competes for the lease until ctx ends or an error is fatal. It stops the resource and
// releases the lease before it returns.
func (c *Candidate) Run(ctx context.Context) error {
	for ctx.Err() == nil {
		c.Request.Holder.Session = 1 + rand.Uint64N(math.MaxUint64)
		claim := lease.Claim{Duration: c.Request.Holder.Duration}
		err := c.compete(ctx, &claim)
		if claim.Token != 0 {
			c.warn(c.release(ctx))
		}
		if err != nil && c.Fatal(err) {
			return err
		}
		c.warn(err)
		_ = loop.Pause(ctx, lease.MinDuration) // lets another candidate take the lease
	}
	return nil
}

// compete acquires and renews the lease. It returns when the lease should be released.
func (c *Candidate) compete(ctx context.Context, claim *lease.Claim) error {
	for ctx.Err() == nil {
		if err := c.Resource.Check(); err != nil {
			return err
		}
		sent, held := now(), claim.Token
		reply, err := c.request(ctx, claim.Timeout(sent))
		if err != nil {
			return err
		}
		e := claim.Step(now(), sent, reply)
		if err := c.perform(e, claim); err != nil || reply.Yield {
			return err
		}
		if e.Hold && claim.Token != held {
			c.Log.Info("lease acquired", "lease", c.Request.Name, "token", claim.Token)
		}
		_ = loop.Pause(ctx, e.Next-now()) // the loop checks ctx
	}
	return nil
}

// request sends one request. After an error that is not fatal, it returns the zero Reply.
func (c *Candidate) request(ctx context.Context, timeout time.Duration) (lease.Reply, error) {
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	reply, err := c.Send(limited, c.Request)
	if err == nil || c.Fatal(err) {
		return reply, err
	}
	if ctx.Err() == nil {
		c.warn(err)
	}
	return lease.Reply{}, nil
}

// perform applies e to the resource.
func (c *Candidate) perform(e lease.Effects, claim *lease.Claim) (err error) {
	if e.Stop {
		err = c.Resource.Stop()
		c.Log.Warn("lease lost: it was not renewed in time", "lease", c.Request.Name)
	}
	if !e.Hold || err != nil {
		return err
	}
	err = c.Resource.Hold(claim.Token, claim.Expiry)
	if errors.Is(err, errSlowRenewal) && c.slowRenewals < maxSlowRenewals {
		c.slowRenewals++
		return nil
	}
	c.slowRenewals = 0
	return err
}

// release stops the resource and then frees the lease. If either fails, the lease expires instead.
func (c *Candidate) release(ctx context.Context) error {
	if err := c.Resource.Stop(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	r := c.Request
	r.Release = true
	if _, err := c.Send(ctx, r); err != nil {
		return err
	}
	c.Log.Info("lease released", "lease", r.Name)
	return nil
}

// warn logs err unless it is nil, at most once in warningInterval.
func (c *Candidate) warn(err error) {
	if err != nil && now() >= c.nextWarning {
		c.nextWarning = now() + warningInterval
		c.Log.Warn("lease operation failed", "lease", c.Request.Name, "err", err)
	}
}
