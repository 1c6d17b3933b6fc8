package query

import (
	"context"
	"crypto/x509"
	"fmt"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode"
)

// execEverywhere runs a command that changes what is shipped or may be written. It returns once all reachable hosts follow it.
func (e *Engine) execEverywhere(ctx context.Context, c mnode.Command) error {
	if err := e.cluster.Exec(ctx, c); err != nil {
		return err
	}
	e.config.Pipes.Announce(ctx)
	return nil
}

func pipeChange(source sql.PipeSource, sink sql.PipeSink) (mnode.PipeChange, error) {
	if ca := sink.CA; ca != nil && *ca != "" && !x509.NewCertPool().AppendCertsFromPEM([]byte(*ca)) {
		return mnode.PipeChange{}, &sql.Error{Code: sql.CodeInvalid, Text: "Invalid parameters: 'sink.ssl.ca' holds no certificate: give the text of the PEM file, not its name"}
	}
	return mnode.PipeChange{
		Databases: source.Databases, Forwarding: source.Forwarding, Users: source.Users,
		Hosts: sink.Hosts, User: sink.User, Password: sink.Password, CA: sink.CA,
	}, nil
}

// skip passes only over what the sink refuses now: a task that is mistyped, or has got through, costs no row.
func (e *Engine) skip(ctx context.Context, s Session, q *sql.SkipPipe) error {
	view, err := e.cluster.Refresh(ctx)
	if err != nil {
		return err
	}
	p, err := view.Pipe(q.Name)
	if err != nil {
		return err
	}
	meant := func(k mnode.Skip) bool {
		return k.Number == p.Number && uint64(k.Group) == q.Vgroup && uint64(k.First) == q.Index
	}
	switch k := e.config.Pipes.Refused(ctx, p.Number, id.Group(q.Vgroup)); {
	case meant(k):
		k.User = s.User
		return e.cluster.Exec(ctx, mnode.SkipEntries{Skip: k})
	case slices.ContainsFunc(view.Skips, meant):
		return nil
	}
	return &sql.Error{Code: sql.CodeInvalid, Text: fmt.Sprintf(
		"Invalid parameters: task '%d-%d' of pipe %s has not failed, or skipping would not help: SHOW REPLICATION TASKS says what to type", q.Vgroup, q.Index, p.Name)}
}
