package client

import (
	"context"
	"fmt"
	"sync"
)

// UNDELETE, UNDROP and REVERT may copy rows for hours, and start from the beginning if they are repeated. With
// a time limit a large one could never finish, so the client waits for as long as the host responds to pings.

// copiesRows reports whether an attempt at statement may outlast Config.Timeout.
func copiesRows(statement string) bool {
	first := firstWord(statement)
	return first == "UNDELETE" || first == "UNDROP" || first == "REVERT"
}

// unlimitedKey marks the context of a request whose response header may take any time.
type unlimitedKey struct{}

// startCopy is startExchange for a statement that copies rows.
func (c *Client) startCopy(ctx context.Context, host, statement string) (*exchange, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	pingCtx, stopPings := context.WithCancel(ctx)
	var pings sync.WaitGroup
	pings.Go(func() {
		if err := c.awaitSilence(pingCtx, host); err != nil {
			cancel(err)
		}
	})
	x, err := c.startExchange(context.WithValue(ctx, unlimitedKey{}, true), host, statement, 0)
	stopPings()
	pings.Wait()
	if err != nil {
		cancel(nil)
		return nil, err
	}
	x.idleTimeout = c.config.Timeout
	end := x.cancel
	x.cancel = func() {
		end()
		cancel(nil)
	}
	return x, nil
}

// awaitSilence returns an error once a ping fails or takes longer than Config.Timeout, or nil when ctx ends.
func (c *Client) awaitSilence(ctx context.Context, host string) error {
	for wait(ctx, c.config.TryTimeout); ctx.Err() == nil; wait(ctx, c.config.TryTimeout) {
		if _, _, err := c.get(ctx, host, pingPath, c.config.Timeout); err != nil && ctx.Err() == nil {
			// err is not wrapped: a failed dial would claim that the statement was not sent.
			return fmt.Errorf("%s no longer responds (%s): %w", host, err.Error(), context.DeadlineExceeded)
		}
	}
	return nil
}
