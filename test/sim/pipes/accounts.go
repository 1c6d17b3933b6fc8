package main

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file simulates pipes with 'source.users'. Accounts do not depend on rows, so each seed has a separate run for them,
// with the real metadata commands. Offers are lost, repeated and reordered, and the clocks differ by up to a year.
// accounts_check.go has the oracle, which knows only which statements each cluster has received.

// accountLayouts lists the pipes of each layout. The source is the first letter.
var accountLayouts = []string{"AB", "AB BA", "AB BA", "AB BC", "AB BC CA", "AB BA AC BC", "AB BA BC CB AC CA"}

var (
	accountNames  = []string{"ann", "bob"}
	accountScopes = []meta.Grant{{}, {Database: "d"}, {Database: "d", Table: "t"}, {Database: "e"}}
)

// An accountCluster is the metadata of one cluster.
type accountCluster struct {
	name     string
	view     *meta.View
	skew     time.Duration
	received statementSet
	pipe     meta.Pipe // the settings of its pipes
}

// An offerInTransit is a request of a pipe, with the statements that its source had received.
type offerInTransit struct {
	pipe     string
	body     []byte
	received statementSet
}

type accountRun struct {
	*rand.Rand
	now        time.Time
	pipes      []string
	clusters   map[byte]*accountCluster
	transit    []offerInTransit
	statements []*accountStatement
	trace      strings.Builder
	byName     bool // the pipes act by name, and namesakes.go has the oracle
}

// accountFailure is the panic that ends a run.
type accountFailure string

// runAccounts runs one seed. The error has the trace.
func runAccounts(seed uint64) error {
	return errors.Join(runAccountsWith(seed, false), runAccountsWith(seed, true))
}

func runAccountsWith(seed uint64, byName bool) (err error) {
	r := &accountRun{byName: byName, Rand: rand.New(rand.NewPCG(seed, 1)), now: epoch, clusters: map[byte]*accountCluster{}}
	defer func() {
		switch p := recover().(type) {
		case nil:
		case accountFailure:
			err = fmt.Errorf("accounts of seed %d, pipes %v: %s\n%sreplay: go run ./test/sim/pipes -seed %[1]d", seed, r.pipes, p, &r.trace)
		default:
			panic(p)
		}
	}()

	r.pipes = strings.Fields(accountLayouts[r.IntN(len(accountLayouts))])
	for _, name := range []byte(strings.Join(r.pipes, "")) {
		if r.clusters[name] == nil {
			r.addCluster(name)
		}
	}
	if byName {
		r.runNamesakes()
		return nil
	}
	for range 80 {
		r.step()
	}
	r.settle()
	r.checkConvergence()
	r.checkRestoredAccess()
	return nil
}

func (r *accountRun) failf(format string, args ...any) {
	panic(accountFailure(fmt.Sprintf(format, args...)))
}

func (r *accountRun) addCluster(name byte) {
	skews := []time.Duration{0, 0, -time.Hour, time.Hour, 365 * 24 * time.Hour}
	if r.byName {
		skews = skews[:4]
	}
	c := &accountCluster{name: string(name), skew: skews[r.IntN(len(skews))], received: statementSet{}, pipe: meta.Pipe{All: true}}
	all := []id.Cluster{'A', 'B', 'C'}
	c.view = &meta.View{
		Level: level.Newest, Cluster: meta.Cluster{ID: id.Cluster(name)},
		Users:     []meta.User{{Name: meta.Root, Super: true}},
		Databases: []meta.Database{{Name: "d", Sources: all}, {Name: "e", Sources: all}},
	}
	r.clusters[name] = c
}

// apply runs a command on a copy of the View, through the encoding of the log.
func (r *accountRun) apply(c *accountCluster, cmd command.Command) error {
	r.now = r.now.Add(time.Second)
	entry := must(command.DecodeEnvelope(must(command.Envelope{At: r.now.Add(c.skew), Command: cmd}.Encode())))
	c.view = c.view.Clone()
	return entry.Apply(c.view, c.view.Index+1, 1).Error()
}

func (r *accountRun) step() {
	pipe := r.pipes[r.IntN(len(r.pipes))]
	switch n := r.IntN(10); {
	case n < 5:
		r.randomStatement(r.clusters[pipe[r.IntN(2)]], accountNames[r.IntN(len(accountNames))])
	case n < 7:
		r.deliver(r.offer(pipe))
	case n < 9:
		r.transit = append(r.transit, r.offer(pipe))
	case len(r.transit) > 0:
		r.deliver(r.transit[r.IntN(len(r.transit))])
	}
}

func (r *accountRun) randomStatement(c *accountCluster, name string) {
	u, exists := c.view.User(name)
	g := accountScopes[r.IntN(len(accountScopes))].With([]sql.Privilege{sql.Read, sql.Write, sql.All}[r.IntN(3)])
	switch n := r.IntN(20); {
	case !exists && n < 3 && r.byName:
		r.restore(c, name)
	case !exists && n < 8:
		r.run(c, name, command.CreateUser{Name: name, Hash: r.newHash()})
	case n < 1:
		r.run(c, name, command.DropUser{Name: name})
	case n < 8:
		r.run(c, name, command.GrantRights{User: name, Grant: g})
	case n < 13:
		r.run(c, name, command.RevokeRights{User: name, Grant: g})
	case n < 17:
		r.run(c, name, command.AlterUser{Name: name, Account: command.Account{Enable: new(n < 15)}})
	case n < 19:
		r.run(c, name, command.AlterUser{Name: name, Hash: r.newHash()})
	default:
		r.run(c, name, command.AlterUser{Name: name, Hash: r.newHash(), Replaces: u.Hash})
	}
}

func (r *accountRun) newHash() string {
	salt := base64.RawStdEncoding.EncodeToString(fmt.Appendf(nil, "%016d", len(r.statements)))
	return "$argon2id$v=19$m=19456,t=2,p=1$" + salt + "$" + strings.Repeat("A", 43)
}

// run runs a statement on an account, and tells the oracle if it succeeds.
func (r *accountRun) run(c *accountCluster, name string, cmd command.Command) {
	u, existed := c.view.User(name)
	if r.apply(c, cmd) != nil {
		return
	}
	if !existed {
		u, _ = c.view.User(name)
	}

	s := &accountStatement{account: accountOf(u), command: cmd, follows: maps.Clone(c.received)}
	r.statements = append(r.statements, s)
	c.received[s] = true
	fmt.Fprintf(&r.trace, "%s: %T %s\n", c.name, cmd, must(json.Marshal(cmd)))
}

func (r *accountRun) offer(pipe string) offerInTransit {
	source := r.clusters[pipe[0]]
	return offerInTransit{pipe, must(json.Marshal(source.view.UserOffer(source.pipe))), maps.Clone(source.received)}
}

// deliver imports an offer as node/api/pipe does. It reports whether the sink has changed.
func (r *accountRun) deliver(o offerInTransit) (changed bool) {
	sink := r.clusters[o.pipe[1]]
	before := sink.view
	var offer meta.UserOffer
	check(json.Unmarshal(o.body, &offer))
	fmt.Fprintf(&r.trace, "%s: an offer after %d statements\n", o.pipe, len(o.received))

	if drops := command.PlanDrops(sink.view, offer.Dropped); len(drops.Dropped) > 0 {
		check(r.apply(sink, drops))
	}
	for _, offered := range offer.Users {
		check(offered.CheckOffered())
		importer := meta.Importer{View: sink.view, Account: meta.User{Super: true}, UserOffer: offer}
		if plan, changes, _ := importer.Plan(offered); changes {
			check(r.apply(sink, command.ImportUser{UserImport: plan}))
		}
	}

	if !r.byName {
		r.checkDelivery(sink, before, offer, o.received)
	}
	return sink.view != before
}

// settle repeats fresh offers until they change nothing.
func (r *accountRun) settle() {
	for range 10 {
		changed := false
		for _, pipe := range r.pipes {
			changed = r.deliver(r.offer(pipe)) || changed
		}
		if !changed {
			return
		}
	}
	r.failf("the offers keep changing accounts")
}

// isTwoWay reports whether the pipe has one in the other direction.
func (r *accountRun) isTwoWay(pipe string) bool { return slices.Contains(r.pipes, pipe[1:]+pipe[:1]) }
