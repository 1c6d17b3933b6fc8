package pipe

import (
	"cmp"
	"context"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/certs"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file implements tnode pipe start, which makes a pipe replicate databases from a source
// cluster to a sink cluster. The arguments select the planner:
//
//	start -f a -t b db          planBySink creates or updates the pipe from a to b
//	start -f a -t b --both db   planBySink does the same for the pipe from b to a as well
//	start -i maple db           planByID adds db to the existing pipe maple
//	start -i maple --both db    planByID adds db to its reverse pipe as well
//
// Start then proceeds in three stages:
//
//  1. Plan one change, a list of SQL statements, for each pipe. Planning only reads from the
//     clusters, so an error at this stage changes nothing.
//  2. Run the changes.
//  3. Unless --no-wait is given, wait until the sink has the rows, and the users if they are copied.
//
// A change also sets up the account with which the pipe logs in to the sink. Unless the operator
// names an ordinary user, the tool generates an account for that pipe alone (account.go).

// StartOptions holds the options of Start.
type StartOptions struct {
	ID        string   // pipe name; empty selects the existing pipe or generates a name
	Databases []string // if empty, a new pipe ships all and an existing one keeps its list
	All       bool     // make an existing pipe ship all databases
	Users     bool     // also ship users and grants
	Merge     bool     // join the sink's unrelated databases, and with Users its accounts, of the same names
	Site      string   // if set, the source is the site of this name, and the sink its hub (site.go)
	Wait      bool     // wait for the initial sync

	// Interval is the pipe's sink.interval. If it is nil, a new pipe of a site gets siteInterval.
	Interval *time.Duration
}

// siteInterval is the default sink.interval of a site, whose link is often metered.
const siteInterval = time.Minute

// Start creates a pipe or extends the existing one. It is idempotent.
func (t *Tool) Start(ctx context.Context, opts StartOptions) error {
	plan := t.planBySink
	if len(t.Sink.Hosts) == 0 {
		plan = t.planByID
	}
	changes, err := plan(ctx, opts)
	if err != nil {
		return err
	}

	var pipes []pipe
	for _, s := range changes {
		if opts.Interval != nil {
			s.hasInterval = *opts.Interval > 0
		}
		if err := t.checkNamesakes(ctx, s.pipe, opts); err != nil {
			return err
		}
		pipes = append(pipes, s.pipe)
		addsDatabases := len(opts.Databases) > 0 || opts.All
		hasFixedList := s.databases != "" && !s.shipsAll() // databases is empty for a new pipe
		if hasFixedList && !addsDatabases {
			fmt.Fprintf(t.Log, "Pipe %s at %s replicates only %s, as before: --all adds all other databases.\n",
				s.name, s.source.name, s.databases)
		}
	}

	shared, err := t.sharedDatabases(ctx, pipes[0], opts)
	if err != nil {
		return err
	}
	if err := t.applyChanges(ctx, changes); err != nil {
		return err
	}
	if err := awaitVerdict(ctx, pipes[0], shared); err != nil || !opts.Wait {
		return err
	}
	if err := t.awaitCaughtUp(ctx, pipes, opts.Databases); err != nil {
		return err
	}
	t.awaitCopiedUsers(ctx, pipes, opts)
	return nil
}

// awaitCopiedUsers waits for each pipe that copies users, and logs the sinks that still lack some.
func (t *Tool) awaitCopiedUsers(ctx context.Context, pipes []pipe, opts StartOptions) {
	for _, p := range pipes {
		// p describes the pipe as it was before the changes ran, so combine it with opts.
		createdForAll := p.databases == "" && len(opts.Databases) == 0
		shipsAll := opts.All || p.shipsAll() || createdForAll
		copiesUsers := opts.Users || p.copiesUsers
		sink := t.openedSink(p)
		if sink == nil || !copiesUsers {
			continue
		}
		if !p.awaitUsers(ctx, sink, shipsAll) {
			fmt.Fprintf(t.Log, "%s still lacks some users or grants, or they could not be compared: tnode pipe check lists them.\n",
				sink.name)
		}
	}
}

// usersTimeout lets a pipe send its users twice. It sends them every 5 s.
const usersTimeout = 12 * time.Second

// awaitUsers polls sink until it has the users and grants that p copies. It returns false after
// usersTimeout, or if a cluster cannot be read. shipsAll is true if p ships all databases; only
// then are grants on *.* copied.
//
// A grant can arrive later than the rows: its database must first be created at the sink, and the
// pipe must then send its users again. A grant that was revoked at the sink never arrives.
func (p pipe) awaitUsers(ctx context.Context, sink *cluster, shipsAll bool) bool {
	ctx, cancel := context.WithTimeout(ctx, usersTimeout)
	defer cancel()
	awaited, err := p.source.readInventory(ctx)
	maps.DeleteFunc(awaited.grants, func(g grant, _ bool) bool {
		copied := awaited.shipped[g.on.Database] || g.on.Database == "" && shipsAll
		isUnknown := g.privilege == sql.Acknowledging.String() && !sink.level.Has(level.Eighth)
		return !copied || isUnknown
	})
	for ; err == nil; err = loop.Pause(ctx, pollInterval) {
		atSink, err := sink.readInventory(ctx)
		if err != nil {
			return false
		}
		awaited.omitAdministrators(atSink)
		maps.DeleteFunc(awaited.users, func(name, _ string) bool { return atSink.users[name] != "" })
		maps.DeleteFunc(awaited.grants, func(g grant, _ bool) bool { return atSink.hasGrant(g) })
		if len(awaited.users)+len(awaited.grants) == 0 {
			return true
		}
	}
	return false
}

// planByID plans the changes to a pipe that is named only by its ID. The sink may be
// unreachable, unless the pipe's generated account must be replaced or needs more privileges.
func (t *Tool) planByID(ctx context.Context, opts StartOptions) (changes []pipeChange, _ error) {
	pipes, err := t.choose(ctx, []string{opts.ID})
	if err != nil {
		return nil, err
	}
	var clusters []*cluster
	for i, p := range pipes {
		if err := opts.checkSite(p); err != nil {
			return nil, err
		}
		s := pipeChange{pipe: p, result: "started", statements: opts.extendStatements(p)}
		explicitUser := i == 0 && t.Sink.ExplicitUser // the later pipes are the reverse ones
		options, err := t.planAccountChange(ctx, opts, &s, explicitUser)
		if err != nil {
			return nil, err
		}
		if len(options) == 0 && i == 0 && t.Sink.ExplicitCA {
			options = t.Sink.withCA(nil) // without credentials, the source refuses a CA that the pipe does not have yet
		}
		if len(options) > 0 {
			s.statements = slices.Insert(s.statements, 0, modifySink(p.name, options...))
		}
		changes, clusters = append(changes, s), append(clusters, p.source)
	}
	return changes, opts.checkDatabasesExist(ctx, clusters...)
}

// planAccountChange plans the account of a pipe that is named by its ID. explicitUser is true if
// --sink-user applies to this pipe. There are three cases:
//
//   - --sink-user names the pipe's own account: the pipe gets the new password, even if the sink is offline.
//   - --sink-user names another account, which may be a super user, or the pipe's generated account needs
//     more privileges: the tool logs in to the sink, and planAccount decides.
//   - Otherwise nothing changes, and the sink is not contacted.
//
// It returns the options for ALTER PIPE ... MODIFY SINK, or none if the credentials stay the same.
func (t *Tool) planAccountChange(ctx context.Context, opts StartOptions, s *pipeChange, explicitUser bool) (options []string, err error) {
	keepsAccount := t.Sink.Config.User == s.user && s.user != superUser
	if explicitUser && keepsAccount {
		access, err := t.Sink.forPipe(s.pipe)
		return access.withCA(credentials(access.Config.User, access.Config.Password)), err
	}
	needsGrants := sql.IsPipeAccount(s.user) && opts.needsMorePrivileges(s.pipe)
	if !explicitUser && !needsGrants {
		return nil, nil
	}
	sink := t.openedSink(s.pipe)
	if sink == nil {
		if sink, err = t.openSink(ctx, s.pipe); err != nil {
			return nil, fmt.Errorf("change the account of pipe %s: %w", s.name, err)
		}
	}
	options, err = opts.planAccount(ctx, s, sink, false)
	if len(options) > 0 {
		options = sink.withCA(options)
	}
	return options, err
}

// planBySink plans the pipes between the source and the named sink. It queries both clusters and
// changes nothing.
func (t *Tool) planBySink(ctx context.Context, opts StartOptions) ([]pipeChange, error) {
	source, sourcePipes, err := t.outgoingPipes(ctx)
	if err != nil {
		return nil, err
	}
	sink, err := t.open(ctx, "sink", t.Sink)
	if err != nil {
		return nil, err
	}
	if source.id == sink.id {
		return nil, fmt.Errorf("%s and %s belong to the same cluster and already share their data: -t needs a host of another cluster",
			source.name, sink.name)
	}

	var sinkPipes []pipe
	if t.Both {
		if sinkPipes, err = sink.listPipes(ctx); err != nil {
			return nil, err
		}
	}
	newName := newPipeName(source.id+sink.id, namesOf(slices.Concat(sourcePipes, sinkPipes)))
	t.discoverAndLog(ctx, sink)
	forward, err := opts.planDirection(ctx, source, sink, sourcePipes, newName)
	if err != nil {
		return nil, err
	}

	// With --both, a database may exist in either cluster. Otherwise the source must have it.
	if !t.Both {
		return []pipeChange{forward}, opts.checkDatabasesExist(ctx, source)
	}

	if !slices.Contains(namesOf(sinkPipes), forward.name) {
		newName = forward.name // give both directions the same name
	}
	t.discoverAndLog(ctx, source)
	reverse, err := opts.planDirection(ctx, sink, source, sinkPipes, newName)
	return []pipeChange{forward, reverse}, cmp.Or(err, opts.checkDatabasesExist(ctx, source, sink))
}

// discoverAndLog adds the cluster's other hosts to c.pipeURLs, and logs those that did not respond.
func (t *Tool) discoverAndLog(ctx context.Context, c *cluster) {
	c.discoverHosts(ctx)
	for _, host := range slices.Sorted(maps.Keys(c.skippedHosts)) {
		if certs.IsOutdated(c.skippedHosts[host]) {
			fmt.Fprintf(t.Log, "%s was skipped, because %s, and repeat this command with it.\n", host, outdatedCAAdvice)
		} else {
			fmt.Fprintf(t.Log, "%s is unreachable and was skipped: run this command again when it is reachable.\n", host)
		}
	}
}

// planDirection plans the pipe for one direction. existing lists the pipes that from already has.
// newName is the name of a new pipe if opts.ID is empty.
//
// It updates the pipe named opts.ID, or else an existing pipe to the same sink. If there is
// neither, it creates one.
func (opts StartOptions) planDirection(ctx context.Context, from, to *cluster, existing []pipe, newName string) (pipeChange, error) {
	i := slices.IndexFunc(existing, func(p pipe) bool { return p.name == opts.ID })
	// A sink that was reinstalled at a new address is indistinguishable from another cluster.
	// So a pipe moves to an unknown sink only with --sink-user, and only while it is not
	// replicating.
	changesSink := i >= 0 && !existing[i].hasSink(to)
	replicating := i >= 0 && (existing[i].status == running || existing[i].status == resyncing)
	if changesSink && replicating && to.id == "" {
		return pipeChange{}, fmt.Errorf("pipe %s at %s is replicating to %s. "+
			"If %s is another address of that cluster, run tnode pipe stop %[1]s and repeat this command; otherwise choose another id",
			opts.ID, from.name, strings.Join(existing[i].urls, ","), to.name)
	}
	if changesSink && (!to.ExplicitUser || replicating) {
		return pipeChange{}, fmt.Errorf("pipe %s at %s already has the sink %s: choose another id. "+
			"If this cluster replaces that one, add --sink-user root; the pipe must be interrupted or stopped",
			opts.ID, from.name, strings.Join(existing[i].urls, ","))
	}

	if i < 0 {
		i = slices.IndexFunc(existing, func(p pipe) bool { return p.hasSink(to) })
	}
	if i < 0 {
		if err := opts.checkSecondHub(existing, to); err != nil {
			return pipeChange{}, err
		}
		return opts.planNewPipe(ctx, pipe{source: from, name: cmp.Or(opts.ID, newName), urls: to.pipeURLs}, to)
	}
	if err := opts.checkSite(existing[i]); err != nil {
		return pipeChange{}, err
	}
	return opts.planUpdate(ctx, existing[i], to)
}

// planUpdate returns the change that points the existing pipe p at the sink to, extends it and
// starts it.
func (opts StartOptions) planUpdate(ctx context.Context, p pipe, to *cluster) (pipeChange, error) {
	s := pipeChange{pipe: p, result: "started"}
	// Remove the addresses that are not known to belong to the sink: another machine may have them
	// by now, and must not get a password. The rest keep their order, so that a repeated command
	// changes nothing.
	stale := func(url string) bool { return !slices.Contains(to.pipeURLs, url) }
	s.urls = union(slices.DeleteFunc(slices.Clone(s.urls), stale), to.pipeURLs)
	// ALTER PIPE requires the password again if the hosts or the CA change. The tool does not keep
	// generated passwords, so it must then generate a new account.
	renew := to.CA != "" || !slices.Equal(s.urls, p.urls)
	options, err := opts.planAccount(ctx, &s, to, renew)
	options = to.withCA(append(options, urlsOption(s.urls)))
	s.statements = append([]string{modifySink(s.name, options...)}, opts.extendStatements(s.pipe)...)
	return s, err
}

// planNewPipe returns the change that creates p and, if necessary, its account at the sink to.
func (opts StartOptions) planNewPipe(ctx context.Context, p pipe, to *cluster) (pipeChange, error) {
	p.suffix, p.noRemovals = opts.siteSuffix(), opts.Site != ""
	s := pipeChange{pipe: p, result: "created"}
	// A new pipe without a list of databases ships all, so its account needs the grants of --all.
	accountOpts := opts
	accountOpts.All = len(opts.Databases) == 0
	options, err := accountOpts.planAccount(ctx, &s, to, true)
	source := pipeOption("source.databases", cmp.Or(quoted(opts.Databases...), "*")) + ", " + pipeOption("source.users",
		fmt.Sprint(opts.Users))
	if opts.Merge {
		options = append(options, pipeOption("sink.merge", "true"))
	}
	if opts.Site != "" {
		source += ", " + pipeOption("source.removals", "false")
		options = append(options, pipeOption("sink.suffix", p.suffix))
		opts.Interval = cmp.Or(opts.Interval, new(siteInterval))
		s.hasInterval = true // unless Start finds an interval of zero
	}
	if opts.Interval != nil {
		options = append(options, pipeOption("sink.interval", opts.Interval.String()))
	}
	sink := strings.Join(to.withCA(append(options, urlsOption(p.urls))), ", ")
	s.statements = []string{fmt.Sprintf("CREATE PIPE %s WITH SOURCE (%s) WITH SINK (%s)", quoted(p.name), source, sink)}
	return s, err
}

// extendStatements returns the statements that extend and start the existing pipe p.
func (opts StartOptions) extendStatements(p pipe) (statements []string) {
	var add, users, merge string
	if len(opts.Databases) > 0 {
		add = " ADD DATABASE " + quoted(opts.Databases...)
	} else if opts.All {
		add = " ADD ALL DATABASES"
	}
	if opts.Users {
		users = " MODIFY SOURCE (" + pipeOption("source.users", "true") + ")"
	}
	if opts.Merge {
		merge = " MODIFY SINK (" + pipeOption("sink.merge", "true") + ")"
	}
	changes := []string{add, users, merge}
	if p.source.level.Has(level.Eighth) { // one statement, so that the merge covers exactly what it names
		changes = []string{add + users + merge}
	}
	for _, change := range changes {
		if change != "" {
			statements = append(statements, "ALTER PIPE "+quoted(p.name)+change)
		}
	}
	if opts.Interval != nil {
		statements = append(statements, modifySink(p.name, pipeOption("sink.interval", opts.Interval.String())))
	}
	return append(statements, (&sql.SwitchPipe{Name: p.name, Databases: opts.Databases}).String())
}

// checkDatabasesExist returns an error if a database in opts exists in none of the clusters. A mistyped
// name would otherwise create a pipe that ships nothing.
func (opts StartOptions) checkDatabasesExist(ctx context.Context, in ...*cluster) error {
	missing := slices.Clone(opts.Databases)
	for _, c := range in {
		existing, err := c.queryNames(ctx, "SHOW DATABASES")
		if err != nil {
			return err
		}
		missing = slices.DeleteFunc(missing, func(name string) bool { return slices.Contains(existing, name) })
	}
	if len(missing) > 0 {
		where := "in either cluster"
		if len(in) == 1 {
			where = "at the source"
		}
		return fmt.Errorf("there is no database %s %s: create it first, or use --all to replicate all databases, including future ones",
			strings.Join(missing, ", "), where)
	}
	return nil
}

// pipeOption formats a pipe option as 'name'='value'.
func pipeOption(name, value string) string { return "'" + name + "'=" + literal(value) }

// literal returns text as an SQL string literal.
func literal(text string) string { return col.Value{Type: col.TypeVarchar, Text: text}.SQL() }

func urlsOption(urls []string) string { return pipeOption("sink.node-urls", strings.Join(urls, ",")) }

// withCA appends the option sink.ssl.ca to options, if the operator gave CA certificates.
func (a Access) withCA(options []string) []string {
	if a.CA != "" {
		options = append(options, pipeOption("sink.ssl.ca", a.CA))
	}
	return options
}

func modifySink(name string, options ...string) string {
	return "ALTER PIPE " + quoted(name) + " MODIFY SINK (" + strings.Join(options, ", ") + ")"
}

// pipeNames are the generated pipe names. They outnumber the pipes that two clusters can have, and
// none is an SQL keyword.
var pipeNames = strings.Fields(`acorn amber apple badger bamboo birch bison camel canoe cedar cherry clover comet coral
	dolphin eagle falcon fern ginger hazel heron koala lemon lotus mango maple meadow melon olive orchid otter panda
	pebble pepper pine plum poppy rabbit raven river robin salmon tiger tulip walnut walrus willow zebra`)

// newPipeName returns a pipe name that is not in taken. The name is derived from the cluster IDs, so
// two operators that join the same clusters concurrently cannot create two pipes.
func newPipeName(clusters string, taken []string) string {
	free := slices.DeleteFunc(slices.Clone(pipeNames), func(w string) bool { return slices.Contains(taken, w) })
	return free[crc32.ChecksumIEEE([]byte(clusters))%uint32(len(free))]
}
