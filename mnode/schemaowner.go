package mnode

import (
	"cmp"
	"fmt"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// SchemaOwner names the one cluster that accepts DROP and RENAME of columns and
// tags in a database that pipes ship in both directions.
//
// Every greeting of a pipe carries the source's record, and the sink keeps it if
// it supersedes its own. Records only travel in the direction of a pipe, so a
// cluster that only sends is never restricted. Until the greetings arrive, two
// clusters can both act as the owner. That is safe, because the vgroups still
// merge concurrent changes; ownership only keeps the results predictable.
type SchemaOwner struct {
	Term    uint64 // rises with each claim: see nextTerm
	Created int64  // when the owner created the database, in Unix milliseconds
	Cluster id.Cluster
	Host    string // an end point of the owner, for messages
}

// Supersedes reports whether o replaces old. The higher term wins, then the older
// database, then the larger cluster ID.
func (o SchemaOwner) Supersedes(old SchemaOwner) bool {
	return o.Cluster != 0 && cmp.Or(cmp.Compare(o.Term, old.Term), cmp.Compare(old.Created, o.Created), cmp.Compare(o.Cluster, old.Cluster)) > 0
}

// nextTerm returns the term with which a cluster claims the ownership. A takeover gets the next
// even term. The owner's own claim gets an odd one, which does not rise if it is repeated. So a
// takeover also wins over claims of the former owner that the new one has not heard of.
func (o SchemaOwner) nextTerm(claimant id.Cluster) uint64 {
	if claimant == o.Cluster {
		return o.Term | 1
	}
	return (o.Term | 1) + 1
}

func (o SchemaOwner) String() string {
	return fmt.Sprintf("%s (cluster %d)", o.Host, uint64(o.Cluster))
}

// SchemaOwner returns the recorded owner of a database, or this cluster if there is no record.
func (v *View) SchemaOwner(database string) SchemaOwner {
	db, _ := v.Database(database)
	return cmp.Or(db.SchemaOwner, v.localOwner(db, 0))
}

// OwnsSchema reports whether this cluster accepts DROP and RENAME of columns and
// tags in a database: it is the owner, or no pipe leaves the database.
func (v *View) OwnsSchema(database string) bool {
	return v.SchemaOwner(database).Cluster == v.Cluster.ID || len(v.PipesOf(database)) == 0
}

func (v *View) localOwner(db Database, term uint64) SchemaOwner {
	o := SchemaOwner{Term: term, Created: db.Created.UnixMilli(), Cluster: v.Cluster.ID}
	if live := v.Live(); len(live) > 0 {
		o.Host = live[0].EndPoint
	}
	return o
}

// SetSchemaOwner records Owner if it supersedes the current owner of a database.
// A zero Owner makes this cluster the owner, with the next term.
type SetSchemaOwner struct {
	Database string
	Owner    SchemaOwner `json:",omitzero"`
}

func (c SetSchemaOwner) apply(v *View, _ time.Time) Result {
	return v.changeDatabase(c.Database, func(db *Database) {
		switch old := v.SchemaOwner(db.Name); {
		case c.Owner == SchemaOwner{}:
			db.SchemaOwner = v.localOwner(*db, old.nextTerm(v.Cluster.ID))
		case c.Owner.Supersedes(old) && len(c.Owner.Host) <= maxEndPoint:
			db.SchemaOwner = c.Owner
		}
	})
}
