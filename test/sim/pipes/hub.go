package main

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file simulates a star: independent sites whose pipes have no removals, and one hub. It checks
// H1 to H4 of docs/internals/pipes.md.

// hub is a cluster with one database for each site. It implements replication.Host. Each database is
// simulated as a cluster, and all of them have one ID. The site A owns the database a.
type hub struct {
	databases []*cluster
	had       map[*cluster]contents // as of the last checkKept
}

func (h *hub) Origin() id.Cluster { return h.databases[0].origin }
func (h *hub) Now() time.Time     { return h.databases[0].Now() }
func (h *hub) Grace() meta.Grace  { return h.databases[0].Grace() }

func (h *hub) View() *meta.View {
	v := *h.databases[0].View()
	v.Databases, v.Definitions = nil, nil
	for _, c := range h.databases {
		v.Databases = append(v.Databases, meta.Database{Name: c.name, Groups: c.View().Databases[0].Groups})
	}
	return &v
}

func (h *hub) Vnode(n id.Group) (*vnode.Vnode, bool) {
	for _, c := range h.databases {
		if v, ok := c.Vnode(n); ok {
			return v, true
		}
	}
	return nil, false
}

func (h *hub) Forward(ctx context.Context, g id.Group, method string, body []byte) ([]byte, error) {
	return replication.Receiver{Host: h}.Serve(ctx, g, method, body)
}

func (h *hub) Define(ctx context.Context, d command.Define) error {
	return h.databases[0].w.cluster(d.Database).Define(ctx, d)
}

func (c *cluster) inHub() bool { return slices.Contains(c.w.hub.databases, c) }

// receiver returns the receiver of the pipes into c, and the name under which it knows c's database.
func (c *cluster) receiver() (replication.Receiver, string) {
	if c.inHub() {
		return replication.Receiver{Host: &c.w.hub}, c.name
	}
	return replication.Receiver{Host: c}, database
}

// forge sends the last delivery of p again, as part of a stream of another site. Its account limits it to
// the name of its own database, but the vgroup, the stream and the count are those of the victim.
func (p *pipe) forge(victim *cluster) {
	if victim == nil || victim == p.sink || len(p.link.sent) == 0 {
		return
	}
	receiver, name := p.sink.receiver()
	for _, g := range victim.groups {
		for stream, checkpoint := range g.master.StreamCheckpoints() {
			r, before := p.link.sent[len(p.link.sent)-1], g.last()
			r.Database, r.Group = name, g.id
			r.Stream, r.Count = stream, checkpoint.Count
			if _, err := receiver.Deliver(ctx, r); err == nil || g.last() != before {
				p.sink.w.failf("H1", "%s has changed %s, which belongs to another site", p.source, g)
			}
		}
	}
}

// checkKept checks that each database has only values of its own site (H1), and that it has lost no
// table, field or value since the last call (H2).
func (h *hub) checkKept() {
	for _, c := range h.databases {
		w, has, had := c.w, newContents(), h.had[c]
		for _, g := range c.groups {
			has.read(g.master)
		}
		for _, at := range has.places() {
			if at.field == "" {
				continue
			}
			x := w.model.writes[has.values[at]]
			if x.cluster == nil || !strings.EqualFold(x.cluster.name, c.name) || x.table != at.table || x.time != at.time {
				w.failf("H1", "%s has %s = %d, which its site has not written there", c, at, x.value)
			}
		}
		for t, fields := range had.tables {
			if strings.Count(has.tables[t], ",") < strings.Count(fields, ",") {
				w.failf("H2", "%s had %v with %s, and now has %q", c, t, fields, has.tables[t])
			}
		}
		for _, at := range had.places() {
			if !w.model.hasOrReplaced(has, at, had.values[at]) {
				w.failf("H2", "%s has lost %s = %d", c, at, had.values[at])
			}
		}
		h.had[c] = has
	}
}

// hasOrReplaced reports whether a place holds the value, or one that is not older.
func (m *model) hasOrReplaced(in contents, at place, value int) bool {
	found, ok := in.values[at]
	return ok && (at.field == "" || !m.writes[value].newerThan(m.writes[found].version))
}

// checkStar checks that the hub has everything that its sites still have (H3). The streams must be quiescent.
func (w *world) checkStar() {
	w.hub.checkKept()
	for _, p := range w.pipes() {
		site, hub := p.source.checkGroups(), p.sink.checkGroups()
		for t := range site.tables {
			if hub.tables[t] == "" {
				w.failf("H3", "%s lacks the table %v", p.sink, t)
			}
		}
		for _, at := range site.places() {
			value, names := site.values[at], []string{""}
			if at.field != "" {
				names = w.model.names(w.model.writes[value]) // the hub keeps a value under the name with which it arrived
			}
			arrived := func(field string) bool { return w.model.hasOrReplaced(hub, place{at.table, at.time, field}, value) }
			if p.sink.keeps(at.time) && !slices.ContainsFunc(names, arrived) {
				w.failf("H3", "%s lacks %s = %d", p.sink, at, value)
			}
		}
	}
}

// checkDiscarding checks the status of a stream of any pipe (H4). It must report a sink that has discarded
// rows of three batches, a minute apart at most, over more than a minute. It must not report one that has
// discarded nothing for five minutes.
func (p *pipe) checkDiscarding(s *sender) {
	w := p.sink.w
	since, batches := w.now, 0
	for _, at := range slices.Backward(s.discarded) {
		if since-at > time.Minute {
			break
		}
		since = at
		batches++
	}
	reported := s.Status().Discarding != ""
	lasting := batches >= 3 && s.discarded[len(s.discarded)-1]-since > time.Minute
	ended := len(s.discarded) == 0 || w.now-s.discarded[len(s.discarded)-1] > 5*time.Minute
	if lasting && !reported || ended && reported {
		w.failf("H4", "%s has had rows discarded at %v, and reports %q", p, s.discarded, s.Status().Discarding)
	}
}

// starVerbs are the verbs of a star besides usualVerbs. A run uses a random subset.
const starVerbs = "create child twice restore tag delete delete drop drop trash undrop purge add add modify remove remove rename ttl expire age " +
	"slow spread amid fail lose late wait settle notify elect restart powercut snapshot cut rollback recover split stop unpipe forge trickle"

// star generates the script of three sites that use the same names, and their hub.
func (g *generator) star() script {
	g.sites, g.pipes, g.clusters = []string{"A", "B", "C"}, []string{"Aa", "Bb", "Cc"}, strings.Fields("A B C a b c")
	g.tables, g.expiry = strings.Fields(g.pick("p", "s s1", "p s s1 s2")), g.IntN(3) == 0
	for verb := range strings.FieldsSeq(starVerbs) {
		if g.IntN(2) == 0 {
			g.verbs = append(g.verbs, verb)
		}
	}
	for _, site := range g.sites {
		g.add("cluster", site, g.pick("1", "2"), g.pick("3650", "240", "100"), g.pick("0s", "0s", "-25m", "40m"))
		g.add("hub", strings.ToLower(site), g.pick("1", "1", "2"), g.pick("3650", "3650", "100"), "0s")
		for _, t := range g.tables {
			if len(t) == 1 {
				g.add("create", site, t, g.fields(t))
			}
		}
		g.add("pipe", site, strings.ToLower(site))
	}
	g.steps(40 + g.IntN(80))
	return parse(seriesNames.Replace(strings.Join(g.lines, "\n")))
}

// trickle writes an old row every 40 s, which a hub with a short KEEP discards.
func (g *generator) trickle(pipe string) {
	for range 4 {
		g.add("insert", pipe[:1], g.tables[len(g.tables)-1], "s", 0, 1, 255)
		g.add("ship", pipe)
		g.add("wait", "40s")
	}
}
