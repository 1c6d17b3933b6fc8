// Package replica is tnode replica: it joins clusters, shows and steers what they ship, and compares them.
// A "replica" is a pipe here, by the name that operators of TDengine know.
//
// It keeps nothing, and does nothing but send SQL and ask for summaries.
package replica

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// Tool runs one command. The caller closes it.
type Tool struct {
	Source Access
	Sink   Access // without hosts: those that a pipe has
	Both   bool   // also the pipes that lead back from the sinks
	// AnyOrder says that clients name their columns, so that Check only notes another order. No statement mends that.
	AnyOrder bool
	JSON     bool
	Out      io.Writer // results
	Log      io.Writer // progress and remarks

	opened []*cluster
}

// Close closes the connections.
func (t *Tool) Close() {
	for _, c := range t.opened {
		c.client.Close()
	}
}

// pipe is a row of SHOW PIPES.
type pipe struct {
	at          *cluster
	name        string
	state       string
	status      string
	urls        []string
	sinkCluster string // empty: not known
	databases   string // as it is shown
	user        string // its account at the sink; empty: the pipe is new
	users       bool   // it copies users and grants
}

func (c *cluster) pipes(ctx context.Context) ([]pipe, error) {
	rows, err := c.query(ctx, "SHOW PIPES")
	var list []pipe
	for _, r := range rows {
		urls := strings.Fields(strings.ReplaceAll(r["sink"], ",", " "))
		list = append(list, pipe{c, r["name"], r["state"], r["status"], urls, r["sink_cluster"], r["databases"], r["sink_user"], r["copies_users"] == "1"})
	}
	return list, err
}

// leadsTo goes by the cluster that has answered the pipe, else by addresses.
func (p pipe) leadsTo(c *cluster) bool {
	return p.sinkCluster != "" && p.sinkCluster == c.id ||
		slices.ContainsFunc(p.urls, func(url string) bool { return slices.Contains(c.urls, url) || slices.Contains(c.aliases, url) })
}

// pipesTo is the pipes from one cluster to another.
func (c *cluster) pipesTo(ctx context.Context, sink *cluster) ([]pipe, error) {
	sink.explore(ctx)
	all, err := c.pipes(ctx)
	return slices.DeleteFunc(all, func(p pipe) bool { return !p.leadsTo(sink) }), err
}

// pick is the pipes with these ids; without any, all.
func pick(all []pipe, ids []string) ([]pipe, error) {
	if len(all) == 0 {
		return nil, errors.New("replication is not enabled: no replica leaves this cluster. tnode replica start -f SOURCE -t SINK makes one")
	}
	known := namesOf(all)
	for _, id := range ids {
		if !slices.Contains(known, id) {
			return nil, fmt.Errorf("no replica %s leaves this cluster: it has %s", id, strings.Join(known, ", "))
		}
	}
	return slices.DeleteFunc(all, func(p pipe) bool { return len(ids) > 0 && !slices.Contains(ids, p.name) }), nil
}

func namesOf(pipes []pipe) (names []string) {
	for _, p := range pipes {
		names = append(names, p.name)
	}
	return names
}

// leaving is the pipes of the source.
func (t *Tool) leaving(ctx context.Context) (*cluster, []pipe, error) {
	source, err := t.open(ctx, "source", t.Source)
	if err != nil {
		return nil, nil, err
	}
	all, err := source.pipes(ctx)
	return source, all, err
}

// choose is the pipes that a command is about.
func (t *Tool) choose(ctx context.Context, ids []string) ([]pipe, error) {
	_, chosen, err := t.leaving(ctx)
	if err == nil {
		chosen, err = pick(chosen, ids)
	}
	if err != nil {
		return nil, err
	}
	return t.withWayBack(ctx, chosen)
}

// withWayBack adds the opposite pipes, if both directions are asked for.
func (t *Tool) withWayBack(ctx context.Context, pipes []pipe) ([]pipe, error) {
	if !t.Both {
		return pipes, nil
	}
	var seen []*cluster
	for _, p := range slices.Clone(pipes) {
		if slices.ContainsFunc(seen, p.leadsTo) {
			continue
		}
		sink, err := t.sinkOf(ctx, p)
		if err != nil {
			return nil, fmt.Errorf("%w. Nothing was changed; without --both only the source is asked", err)
		}
		back, err := sink.pipesTo(ctx, p.at)
		if err != nil {
			return nil, err
		}
		if len(back) == 0 {
			fmt.Fprintf(t.Log, "No replica is known to lead back from %s.\n", sink.name)
		}
		pipes, seen = append(pipes, back...), append(seen, sink)
	}
	return pipes, nil
}

func (t *Tool) sinkOf(ctx context.Context, p pipe) (*cluster, error) {
	access, err := t.Sink.along(p)
	if err != nil {
		return nil, err
	}
	return t.open(ctx, "sink", access)
}

// quoted is names as a statement has them.
func quoted(names ...string) string {
	list := make([]string, len(names))
	for i, name := range names {
		list[i] = sql.TableName{Name: name}.String()
	}
	return strings.Join(list, ", ")
}
