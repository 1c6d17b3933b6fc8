package access

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// permitInterval is how often Watch checks a Permit.
const permitInterval = 250 * time.Millisecond

// runningRequest stands for the request of a Permit in errors.
const runningRequest = RequestName("request in progress")

// A Permit is the authorization of a request that keeps reading after Allow, such as a query or a
// backup. It ends when the account loses its login, or a right that the request needs.
// It is safe for concurrent use.
type Permit struct {
	controller *Controller
	session    Session
	needs      []sql.Permission
	checked    atomic.Pointer[meta.User] // the last state of the account that allowed the request
}

// NewPermit returns a Permit for the needed rights. The caller must check them with Allow afterwards,
// so that no change can fall between the two calls unnoticed.
func (c *Controller) NewPermit(s Session, needs ...sql.Permission) *Permit {
	p := &Permit{controller: c, session: s, needs: needs}
	p.checked.Store(new(c.UserOf(s)))
	return p
}

// Check returns an error if the permit has ended. It blocks only after the account has lost a grant.
func (p *Permit) Check(ctx context.Context) error {
	c, s := p.controller, p.session
	u, was := c.UserOf(s), *p.checked.Load()
	lostSysinfo := was.Sysinfo && !u.Sysinfo
	switch {
	case u.IsRoot() && s.Address == SocketAddress: // needs no password
		return nil
	case !u.SameLogin(was):
		return &denial{reason: "the account or its password has changed during the request; log in again"}
	case c.isLoggedOut(s):
		return &denial{reason: "the token was logged out during the request; log in again"}
	case u.Retains(was) && !lostSysinfo:
		return nil
	}

	// A listing has selected its tables by the grants, so needs does not name them.
	listsLess := func(n sql.Permission) bool {
		database := s.DatabaseOf(n.On)
		if database == sql.InformationSchema {
			return true
		}
		return n.On.Name == "" && u.ReadsLess(was, database)
	}
	if slices.ContainsFunc(p.needs, listsLess) {
		return &denial{reason: "user " + s.User + " has lost a right during the request; send it again"}
	}

	ctx, cancel := context.WithTimeout(ctx, c.maxWait)
	defer cancel()
	if err := c.check(ctx, s, runningRequest, p.needs); err != nil {
		return err
	}

	// Later calls compare with this state of the account, and so do not repeat the full check.
	p.checked.Store(new(u))
	return nil
}

// Watch calls end in another goroutine soon after the permit has ended, unless ctx ends first.
// The caller must call stop once, which waits for that goroutine.
func (p *Permit) Watch(ctx context.Context, end func(cause error)) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	timer := time.AfterFunc(permitInterval, func() { // most requests are too short to need a goroutine
		defer close(done)
		for range loop.NowAndEvery(ctx, permitInterval) {
			if err := p.Check(ctx); err != nil && ctx.Err() == nil {
				end(err)
				return
			}
		}
	})
	return func() {
		cancel()
		if !timer.Stop() {
			<-done
		}
	}
}
