package pipe

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file lets tnode pipe start fail for an account or a database whose name both clusters have, unless --merge joins
// the two. It keeps no state, and needs a login to the sink.

const (
	// verdictTimeout is how long the command waits for the sink to accept or refuse a database.
	verdictTimeout = 5 * time.Second
	maxListedUsers = 20
)

// checkNamesakes returns an error if p would begin to remove access from accounts that the sink has created itself.
func (t *Tool) checkNamesakes(ctx context.Context, p pipe, opts StartOptions) error {
	sink := t.openedSink(p)
	if !opts.Users || opts.Merge || p.copiesUsers || sink == nil {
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
	if len(names) == 0 {
		return nil
	}
	return fmt.Errorf("nothing was changed: %s and %s have each created these accounts: %s. With --users, a name is one account. "+
		"To join them, and also the databases that both have, add --merge. "+
		"To keep them apart, omit --users, or give one cluster's accounts other names. See tnode help reference/pipes#copied-accounts",
		p.source.name, sink.name, printable.List(names, maxListedUsers))
}

// sharedDatabases returns the databases of the sink that it may refuse as its own.
func (t *Tool) sharedDatabases(ctx context.Context, p pipe, opts StartOptions) ([]string, error) {
	sink := t.openedSink(p)
	if sink == nil || t.Both || opts.Merge || p.noRemovals {
		return nil, nil
	}
	names, err := sink.queryNames(ctx, "SHOW DATABASES")
	isOmitted := func(name string) bool { return len(opts.Databases) > 0 && !slices.Contains(opts.Databases, name) }
	return slices.DeleteFunc(names, isOmitted), err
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
			case f.neverAccepted(), f.sum("current") == 0 && r["status"] != paused:
				databases = append(databases, f.database)
			}
		}
		if err := loop.Pause(ctx, pollInterval); err != nil {
			return err
		}
	}
	return nil
}
