package pipe

import (
	"context"
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file lets tnode pipe start fail for an account or a database whose name both clusters have, unless --merge joins
// the two. It keeps no state.

const (
	// verdictTimeout is how long the command waits for the sink to accept or refuse a database.
	verdictTimeout = 5 * time.Second
	maxListedUsers = 20
)

// checkNamesakes returns an error if p would begin to remove access from accounts that the sink has created itself.
func (t *Tool) checkNamesakes(ctx context.Context, p pipe, opts StartOptions) error {
	sink := t.openedSink(p)
	if !opts.Users || sink == nil {
		return nil
	}
	ours, err := p.source.query(ctx, "SHOW USERS")
	if err != nil {
		return err
	}
	theirs, err := sink.query(ctx, "SHOW USERS")
	if err != nil {
		return err
	}

	created := map[string]string{} // a copy keeps the time
	for _, u := range ours {
		created[u["name"]] = u["create_time"]
	}
	var names []string
	for _, u := range theirs {
		at, exists := created[u["name"]]
		isProtected := u["super"] == "1" || meta.IsLocalAccount(u["name"]) || u["name"] == sink.Config.User
		if exists && at != u["create_time"] && !isProtected {
			names = append(names, u["name"])
		}
	}
	isOld := func(c *cluster) bool { return c.id != "" && !c.level.Has(level.Eighth) }
	switch {
	case len(names) > 0 && (isOld(p.source) || isOld(sink)):
		fmt.Fprintf(t.Log, "Until both clusters are upgraded, no removal reaches these accounts, which each has created: %s\n",
			printable.List(names, maxListedUsers))
		return nil
	case len(names) == 0 || opts.Merge || p.copiesUsers:
		return nil
	}
	return fmt.Errorf("nothing was changed: %s and %s have each created these accounts: %s. With --users, a name is one account. "+
		"To join them, and also the databases that both have, add --merge. "+
		"To keep them apart, omit --users, or give one cluster's accounts other names. See tnode help reference/pipes#copied-accounts",
		p.source.name, sink.name, printable.List(names, maxListedUsers))
}

// sharedDatabases returns the databases that the sink may refuse as its own.
func (t *Tool) sharedDatabases(ctx context.Context, p pipe, opts StartOptions) ([]string, error) {
	switch sink := t.openedSink(p); {
	case t.Both || opts.Merge || p.noRemovals:
		return nil, nil
	case sink == nil || len(opts.Databases) > 0:
		return opts.Databases, nil
	default:
		return sink.queryNames(ctx, "SHOW DATABASES")
	}
}

// awaitVerdict returns an error if the sink refuses one of the databases from the start. The sink alone knows which
// are related to the source. After verdictTimeout, a refusal is left to the alarm.
func awaitVerdict(ctx context.Context, p pipe, databases []string) error {
	for end := time.Now().Add(verdictTimeout); len(databases) > 0 && time.Now().Before(end); {
		replicated, err := readStreams(ctx, []pipe{p}, databases)
		if err != nil {
			return err
		}
		databases = nil
		for _, f := range replicated {
			switch r := f.worst(); {
			case f.neverAccepted() && r.count("refusals") >= maxRefusals:
				return f.keptError()
			case f.neverAccepted(), !f.hasBegun() && r["status"] != paused && r["status"] != interrupted:
				databases = append(databases, f.database)
			}
		}
		if err := loop.Pause(ctx, pollInterval); err != nil {
			return err
		}
	}
	return nil
}
