package meta

import (
	"cmp"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file holds the queries of a View about databases: their shards (vgroups), their unfinished
// super table statements (definitions), and the pipes that replicate them to other clusters. The
// queries only read the View, so they are safe for concurrent use.
//
// Not every vgroup in View.Groups serves clients. The queries distinguish these cases:
//
//	the vgroup is               in Vgroups  Serves  InTrash
//	a current shard             yes         yes     no
//	hidden by a [Split]         yes         no      no
//	dropped, but restorable     no          no      yes
//	being removed (Dropping)    no          no      no

// Vgroups returns the vgroups of one database, or of all with an empty name,
// ordered by group; those of dropped databases are left out.
func (v *View) Vgroups(database string) []Group {
	var out []Group
	for _, g := range v.Groups {
		if g.Database != "" && g.State != Dropping && !v.InTrash(g.ID) && (database == "" || g.Database == database) {
			out = append(out, g)
		}
	}
	return out
}

// DatabaseName returns the database that a client means by a name outside SQL, where it has no
// backquotes: in a URL, a login or a flag. That is the name as it is written, unless only its lower-case
// form is known. A dropped database counts as known, so that its clients do not reach another one.
func (v *View) DatabaseName(name string) string {
	known := func(name string) bool {
		_, exists := v.Database(name)
		return exists || name == sql.InformationSchema || slices.Contains(v.DroppedNames, name)
	}
	if lower := strings.ToLower(name); lower != name && !known(name) && known(lower) {
		return lower
	}
	return name
}

// InTrash reports whether a group belongs to a database in the trash.
func (v *View) InTrash(g id.Group) bool { return v.TrashedWith(g) != nil }

// TrashedWith returns the dropped database that vgroup g belongs to, or nil. The result points into
// v and must not be modified.
func (v *View) TrashedWith(g id.Group) *TrashedDatabase {
	for i := range v.Trash {
		if slices.Contains(v.Trash[i].Groups, g) {
			return &v.Trash[i]
		}
	}
	return nil
}

// DatabaseOf returns the database of a vgroup, even if it is in the trash.
func (v *View) DatabaseOf(g Group) (Database, bool) {
	if t := v.TrashedWith(g.ID); t != nil {
		return t.Database, true
	}
	return v.Database(g.Database)
}

// Serves reports whether g is a current shard of its database, so that clients are routed to it.
func (v *View) Serves(g Group) bool {
	db, _ := v.Database(g.Database)
	return slices.Contains(db.Groups, g.ID)
}

// SealExpired reports whether the split of db has left the given round, in which a vgroup was sealed
// (closed to clients). Unless the split has replaced that vgroup, it may then serve again.
//
// Each step of a [Split] takes a new round number from the counter v.LastDefinition. A round above
// the counter means that v is older than the seal, so the seal must stay.
func (v *View) SealExpired(db Database, round uint64) bool {
	return round <= v.LastDefinition && round != db.Split.Round
}

// HasPendingDefinition reports whether a statement about a super table of a database is unfinished.
func (v *View) HasPendingDefinition(database string) bool {
	return slices.ContainsFunc(v.Definitions, func(d Definition) bool { return d.Database == database })
}

// DefinitionState returns the state of a definition. If it is neither unfinished nor among the recent
// rejections, it counts as applied.
func (v *View) DefinitionState(number uint64) (unfinished bool, refusal *Error) {
	unfinished = slices.ContainsFunc(v.Definitions, func(d Definition) bool { return d.Number == number })
	for _, r := range v.Refused {
		if r.Number == number {
			refusal = r.Err
		}
	}
	return unfinished, refusal
}

// NoPipes is the message for a pipe statement in a cluster without pipes.
const NoPipes = "Replication is not enabled: this cluster has no outgoing pipes. " +
	"Create one with tnode pipe start, or CREATE PIPE name WITH SINK ('sink.node-urls'='host:6041')"

// Pipe returns the pipe with this name, or a user-facing error if there is none.
func (v *View) Pipe(name string) (Pipe, error) {
	switch i, found := v.PipeIndex(name); {
	case found:
		return v.Pipes[i], nil
	case len(v.Pipes) == 0:
		return Pipe{}, Errorf(errcode.Invalid, "Pipe does not exist: %s. %s", name, NoPipes)
	}
	return Pipe{}, Errorf(errcode.Invalid, "Pipe does not exist: %s. SHOW PIPES lists the outgoing pipes of this cluster", name)
}

// PipeIndex returns the index of the named pipe in v.Pipes, or its insertion point and false.
func (v *View) PipeIndex(name string) (int, bool) {
	return slices.BinarySearchFunc(v.Pipes, name, func(p Pipe, n string) int { return cmp.Compare(p.Name, n) })
}

// PipesOf returns the outgoing pipes of a database, including stopped ones.
func (v *View) PipesOf(database string) (pipes []Pipe) {
	if db, ok := v.Database(database); !ok || db.NoReplicate {
		return nil
	}
	for _, p := range v.Pipes {
		if p.Selects(database) {
			pipes = append(pipes, p)
		}
	}
	return pipes
}

// Piped reports whether a database counts as having outgoing pipes. If so, its vgroups record each
// dropped table, so that the pipes can replicate the drop.
//
// While the database has an unfinished definition, Piped returns the value stored in it. Otherwise a
// pipe created during a DROP STABLE would make only some of the vgroups record the drop.
func (v *View) Piped(database string) bool {
	for i := range v.Definitions {
		if d := &v.Definitions[i]; d.Database == database {
			return d.Date.Piped
		}
	}
	return len(v.PipesOf(database)) > 0
}

// SinkOf returns the sink of a pipe of this View with its Password in plain text.
// The result must not be stored or logged.
func (v *View) SinkOf(p Pipe) PipeSink {
	s := p.Sink
	if len(s.Encrypted) > 0 {
		s.Password, s.Encrypted = v.Cluster.DecryptPassword(s.Encrypted), nil
	}
	return s
}

// SchemaOwner returns the cluster that may drop and rename the columns of a replicated database. If
// none is recorded, that is this cluster.
func (v *View) SchemaOwner(database string) SchemaOwner {
	db, _ := v.Database(database)
	return cmp.Or(db.SchemaOwner, v.LocalOwner(db, 0))
}

// OwnsSchema reports whether this cluster accepts DROP and RENAME of columns and
// tags in a database: it is the owner, or no pipe leaves the database.
func (v *View) OwnsSchema(database string) bool {
	return v.SchemaOwner(database).Cluster == v.Cluster.ID || len(v.PipesOf(database)) == 0
}

// LocalOwner returns the record that names this cluster as the schema owner of db in a term.
// The term orders the claims to ownership (see [SchemaOwner]). It is not a Raft term.
func (v *View) LocalOwner(db Database, term uint64) SchemaOwner {
	o := SchemaOwner{Term: term, Created: db.Created.UnixMilli(), Cluster: v.Cluster.ID}
	if live := v.CurrentDnodes(); len(live) > 0 {
		o.Host = live[0].EndPoint
	}
	return o
}
