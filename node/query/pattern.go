package query

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/limits/cpu"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/query/plan"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file reads the tables of one name in several databases, as in `plant_*`.pumps. These tables are
// the members of the pattern. The planner sees one table, whose schema merges theirs (patternschema.go).
// Each fragment goes to the leaders of all members, with the merged schema (see exec.Leaf.Bind).
//
// Invariant: a pattern is expanded once, before the statement is authorized. A database in which the
// account may not read the table is left out then, so it cannot affect a result or an error.

// patternMatches has the databases of each table with a pattern, in the order of their names.
type patternMatches map[sql.TableName][]string

// maxPatternMatches bounds the matches of all patterns of a statement.
const maxPatternMatches = 4096

// patternRefreshTimeout bounds the wait for databases that were just created through another host.
const patternRefreshTimeout = time.Second

// isPattern reports whether the name of a database is a pattern. An existing database with a * in its
// name keeps its meaning.
func (e *Engine) isPattern(database string) bool {
	if !sql.HasWildcard(database) {
		return false
	}
	_, exists := e.cluster.View().Database(database)
	return !exists
}

// expandPatterns returns the permissions that a statement needs, with one for each match in place of
// that for a pattern. It refuses a pattern outside the FROM of a query.
func (e *Engine) expandPatterns(ctx context.Context, s access.Session, parsed sql.Statement) ([]sql.Permission, patternMatches, error) {
	if database := sql.PropertiesOf(parsed).Database; e.isPattern(database) {
		return nil, nil, sql.MisplacedPattern(database)
	}

	needs := parsed.Permissions()
	if !slices.ContainsFunc(needs, func(n sql.Permission) bool { return sql.HasWildcard(n.On.Database) }) {
		return needs, nil, nil
	}

	refreshCtx, cancel := context.WithTimeout(ctx, patternRefreshTimeout)
	defer cancel()
	_, _ = e.cluster.Refresh(refreshCtx) // without an mnode leader, this host's view serves

	var expanded []sql.Permission
	matches := patternMatches{}
	for _, n := range needs {
		_, seen := matches[n.On]
		switch {
		case !seen && !e.isPattern(n.On.Database):
			expanded = append(expanded, n)
			continue
		case selectOf(parsed) == nil || n.Right != sql.RightRead:
			return nil, nil, sql.MisplacedPattern(n.On.Database)
		case seen:
			continue
		}

		databases, err := e.readableMatches(ctx, s, n.On)
		if err != nil {
			return nil, nil, err
		}
		matches[n.On] = databases
		for _, database := range databases {
			expanded = append(expanded, sql.Permission{Right: sql.RightRead, On: sql.TableName{Database: database, Name: n.On.Name}})
		}
		if len(expanded) > maxPatternMatches {
			return nil, nil, &sql.Error{Code: errcode.Invalid, Text: fmt.Sprintf(
				"Invalid parameters: the patterns of the statement match more than %d databases in all: use fewer or narrower patterns",
				maxPatternMatches)}
		}
	}
	return expanded, matches, nil
}

// readableMatches returns the databases that match a pattern, and in which the account may read the table.
func (e *Engine) readableMatches(ctx context.Context, s access.Session, pattern sql.TableName) (databases []string, err error) {
	view := e.cluster.View()
	for _, db := range view.Databases {
		if !db.Ready || !sql.MatchDatabase(pattern.Database, db.Name) || view.IsChangeLog(db.Name) {
			continue
		}
		readable, err := e.access.MayRead(ctx, s, sql.TableName{Database: db.Name, Name: pattern.Name})
		if err != nil {
			return nil, err
		}
		if readable {
			databases = append(databases, db.Name)
		}
	}
	slices.Sort(databases)
	return databases, nil
}

// member is the table of a pattern in one database.
type member struct {
	plan.Table
	db    meta.Database
	local bool // the schema is that of the local replica, which may be out of date
	// conflicts describes how the member differs from the merged schema, by the name of the column.
	conflicts map[string]string
}

// lookUpPattern is lookUp for a pattern.
func (s *selection) lookUpPattern(ctx context.Context, pattern sql.TableName) (*plan.Table, col.Precision, error) {
	members, err := s.findMembers(ctx, pattern)
	if err != nil {
		return nil, 0, err
	}
	if len(members) == 0 {
		return nil, 0, route.NoTableError(fmt.Sprintf(
			"%s: no matching database has such a table that user %s may read", pattern, s.session.User))
	}

	t := &plan.Table{Name: pattern}
	var precision col.Precision
	t.Schema, precision = mergeMembers(s.env.Memory, members)
	t.Open = func(fragment *sql.Select, groups route.Groups, leaf *exec.Leaf, star bool) (fetches []exec.Fetch) {
		r := s.pageRequest(fragment)
		r.Groups, r.Merged = groups, usedPart(s.env.Memory, t.Schema, fragment)
		for _, m := range members {
			if !leaf.SelectsDatabase(s.env.Memory, m.db.Name) {
				continue
			}
			// The planner may still replace this scan by a narrower one, so only running it fails.
			if err := m.checkConflicts(r.Merged); err != nil {
				return []exec.Fetch{func(context.Context, *alloc.Allocator, *route.Position, int) (*route.Page, error) { return nil, err }}
			}
			fetches = append(fetches, s.openMember(m, r, leaf, star)...)
		}
		return fetches
	}
	return t, precision, nil
}

// findMembers returns the tables of a pattern, with their schemas.
func (s *selection) findMembers(ctx context.Context, pattern sql.TableName) ([]*member, error) {
	var members, remote []*member
	for _, name := range s.matches[pattern] {
		db, ok := s.cluster.View().Database(name)
		if !ok || !db.Ready { // dropped since the statement began
			continue
		}
		m := alloc.New(s.env.Memory, member{Table: plan.Table{Name: sql.TableName{Database: name, Name: pattern.Name}}, db: db})
		m.Schema, m.local = s.schemaInReplica(db, route.ShardOf(pattern.Name, db.Groups), pattern.Name)
		if !m.local {
			remote = append(remote, m)
		}
		members = append(members, m)
	}

	// fetchSchema charges a MiB for each response in progress. Each round is charged before the next one begins.
	const concurrentSchemas = 4
	for round := range slices.Chunk(remote, concurrentSchemas) {
		errs := make([]error, len(round))
		cpu.Release(ctx)
		route.FanOut(len(round), func(i int) { errs[i] = s.fetchMember(cpu.Fork(ctx), round[i]) })
		for i, m := range round {
			switch {
			case errs[i] == nil:
				s.env.Memory.Charge(alloc.Size[col.Column](2 * (len(m.Columns) + len(m.Tags)))) // twice, for the names
			case s.isGone(m, errs[i]):
				m.Columns = nil
			default:
				return nil, errs[i]
			}
		}
	}
	return slices.DeleteFunc(members, func(m *member) bool { return len(m.Columns) == 0 }), nil
}

// fetchMember sets the schema of m to that of its leader. It may run concurrently for different members.
func (s *selection) fetchMember(ctx context.Context, m *member) (err error) {
	defer recoverQuery(s.log, &err)
	defer cpu.Release(ctx)
	defer alloc.Recover(&err)
	if m.Schema, err = s.fetchSchema(ctx, m.db, route.ShardOf(m.Name.Name, m.db.Groups), m.Name.Name); err != nil {
		return err
	}
	s.running.pins.add(m.db.Groups)
	if s.mixedSchemas && m.Super {
		_, err = s.uniteSchemas(ctx, m.db, &m.Table)
	}
	return err
}

// isGone reports whether err means that the table of m or its database does not exist.
func (s *selection) isGone(m *member, err error) bool {
	if errors.Is(err, outcome.ErrDropped) { // a split drops vgroups too
		_, exists := s.cluster.View().Database(m.db.Name)
		return !exists
	}
	return outcome.HasCodeOf(err, route.NoTableError(""))
}

// fetchBytes is the memory of an exec.Fetch, without its request.
const fetchBytes = 512

// openMember is open for one member of a pattern.
func (s *selection) openMember(m *member, r route.PageRequest, leaf *exec.Leaf, star bool) []exec.Fetch {
	r.Fragment = alloc.New(s.env.Memory, *r.Fragment)
	r.Fragment.From = alloc.New(s.env.Memory, sql.Source{Table: m.Name})
	needsAllColumns := star && !s.mixedSchemas
	if m.local || needsAllColumns {
		r.Schema = m.Fingerprint()
	}
	fetches := s.open(m.db, &m.Table, r, leaf, nil)
	for i, fetch := range fetches {
		s.env.Memory.Charge(fetchBytes + alloc.Size[route.PageRequest](1) + alloc.Size[meta.Database](1))
		fetches[i] = func(ctx context.Context, a *alloc.Allocator, after *route.Position, bytes int) (*route.Page, error) {
			p, err := fetch(ctx, a, after, bytes)
			if err != nil && s.isGone(m, err) { // this code restarts the query, unless the client has received rows
				err = &sql.Error{
					Code: sql.Code(outcome.Coded(fault.ErrSchemaChanged).Code),
					Text: m.Name.String() + " was dropped while the query read it; retry the query",
				}
			}
			return p, err
		}
	}
	return fetches
}
