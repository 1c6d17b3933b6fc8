package node

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host"
)

const (
	// maxConversions bounds the accounts that wait, and keeps their command below half of its size limit.
	maxConversions = 1000
	// conversionPause batches the logins of a burst, because each command sends the metadata to all hosts.
	conversionPause   = time.Second
	conversionTimeout = 20 * time.Second
)

// A passwordConverter stores the fast hashes of generated passwords that were set before level 6. A host sees
// a password only at a login, which must not wait for the mnode, so the converter works in the background.
//
// It forgets an account if too many are waiting, or if the command fails. The next login adds the account again.
type passwordConverter struct {
	host  *host.Host
	log   *slog.Logger
	added loop.Waker

	mu      sync.Mutex
	waiting map[string]command.CheckedPassword // by user
}

func newPasswordConverter(h *host.Host, log *slog.Logger) *passwordConverter {
	return &passwordConverter{host: h, log: log, added: loop.NewWaker(), waiting: map[string]command.CheckedPassword{}}
}

// AddFastHash implements api.Users.
func (c *passwordConverter) AddFastHash(account meta.User, password string) {
	if !c.host.View().Level.Has(level.Sixth) {
		return
	}
	checked := command.CheckedPassword{User: account.Name, Hash: account.Hash, FastHash: meta.FastHash(account.Hash, password)}

	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.waiting) < maxConversions {
		c.waiting[account.Name] = checked
		c.added.Wake()
	}
}

// run stores the waiting hashes until ctx ends.
func (c *passwordConverter) run(ctx context.Context) error {
	for ctx.Err() == nil {
		select {
		case <-c.added:
		case <-ctx.Done():
		}
		if loop.Pause(ctx, conversionPause) == nil {
			c.store(ctx)
		}
	}
	return nil
}

func (c *passwordConverter) store(ctx context.Context) {
	c.mu.Lock()
	accounts := slices.Collect(maps.Values(c.waiting))
	clear(c.waiting)
	c.mu.Unlock()
	if len(accounts) == 0 {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, conversionTimeout)
	defer cancel()
	if err := c.host.Exec(ctx, command.AddFastHashes{Accounts: accounts}); err != nil {
		c.log.Debug("converting generated passwords failed", "accounts", len(accounts), "err", err) // a missing master has its own alarm
		return
	}
	c.log.Info("generated passwords converted to a fast hash", "accounts", len(accounts))
}
