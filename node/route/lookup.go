package route

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file looks up the schema and the super table ("stable") of a table. Only the vgroups record
// them, so each lookup has a calling side and a side that runs on the vgroup's leader:
//
//	caller              leader             result
//	FetchSchema         DescribePart       the current columns and tags
//	CurrentSuperTable   HandleSuperTable   the current super table
//	LookupSuperTable    HandleSuperTable   the super table, possibly about a second out of date
//	MissingTables       HandleMissing      which of many tables do not exist
//	FetchWritable       HandleWritable     the timestamps that the vgroup accepts
//
// The leader answers with a Part.
// Nothing is cached here.

// Schema is a version of a table's schema: its columns, with the timestamp first, and the tags
// of its super table.
type Schema struct {
	Hash    catalog.SchemaHash
	Columns []col.Column
	Tags    []col.Column
	Super   bool // it is a super table
	// Merged means that the schema stands for the tables of a database pattern. Each may lack some of
	// the columns and tags, and Super means that at least one is a super table.
	Merged bool

	local *catalog.Schema // what the fields were taken from, if anything; it has faster lookups
}

// SchemaOf returns the newest version of a schema of this host. The caller must not change its columns or tags.
func SchemaOf(s *catalog.Schema, super bool) Schema {
	return Schema{Hash: s.Hash(), Columns: s.All(), Tags: s.Tags(), Super: super, local: s}
}

// Finder returns an index of s.Columns, or nil if there is none.
func (s Schema) Finder() sql.ColumnFinder {
	if s.local == nil || !s.local.HasManyColumns() {
		return nil
	}
	return s.local
}

// Bytes returns the memory of a copy of the columns and tags, with their names.
func (s Schema) Bytes() (n int64) {
	for _, list := range [][]col.Column{s.Columns, s.Tags} {
		for _, c := range list {
			n += alloc.Size[col.Column](1) + int64(len(c.Name))
		}
	}
	return n
}

// Fingerprint returns the catalog.PlanHash of s.
func (s Schema) Fingerprint() uint64 {
	if s.local != nil {
		return s.local.PlanHash(s.Super)
	}
	return catalog.PlanHash(s.Super, s.Columns, s.Tags)
}

// FetchSchema fetches a table's schema from the leader of g.
func (r *Router) FetchSchema(ctx context.Context, db meta.Database, g id.Group, table string) (Schema, error) {
	local := func() (*Part, error) {
		v, ok := r.cluster.Vnode(g)
		if !ok {
			return nil, consensus.ErrNoGroup
		}
		return DescribePart(ctx, v, table)
	}
	p, err := r.Call(ctx, g, MethodPart, local, func() []byte {
		describe := &sql.Describe{Table: sql.TableName{Database: db.Name, Name: table}}
		req := &Request{Database: db.Name, Time: sql.TimeContext{Zone: r.zone}, Text: describe.String()}
		return req.Encode()
	})
	if err != nil {
		return Schema{}, err
	}
	return schemaOfPart(p)
}

// schemaOfPart decodes the response of DescribePart.
func schemaOfPart(p *Part) (Schema, error) {
	if p.Affected > int64(len(p.Columns)) {
		return Schema{}, ErrBadResponse
	}
	firstTag := len(p.Columns) - int(p.Affected)
	return Schema{
		Hash:    p.schemaHash,
		Super:   p.Super,
		Columns: Declarations(p.Columns[:firstTag]),
		Tags:    Declarations(p.Columns[firstTag:]),
	}, nil
}

// DescribePart returns a table's schema as a part without rows. The last Part.Affected columns
// are tags.
func DescribePart(ctx context.Context, v *vnode.Vnode, name string) (*Part, error) {
	if err := v.Read(ctx); err != nil {
		return nil, err
	}
	schema := SchemaIn(v, name)
	if schema == nil {
		return nil, NoTableError(name)
	}
	columns := slices.Concat(schema.All(), schema.Tags())
	return &Part{
		Super:      v.Table(name) == nil,
		schemaHash: schema.Hash(),
		Columns:    NewPart(columns...).Columns,
		Affected:   int64(len(schema.Tags())),
	}, nil
}

// SchemaIn returns the schema of a table or super table in v, or nil if v has neither.
func SchemaIn(v *vnode.Vnode, name string) *catalog.Schema {
	if t := v.Table(name); t != nil {
		return t.Schema()
	}
	if st := v.Stable(name); st != nil {
		return st.Schema()
	}
	return nil
}

// NoTableError returns the client's error for a table that does not exist.
func NoTableError(name string) error {
	return &sql.Error{Code: errcode.NoTable, Text: "Table does not exist: " + name}
}

// LookupSuperTable reports whether a table or super table exists, and returns its super table, if any.
// It uses the local replica only if that has the table and is up to date, because a lagging
// replica may still have a dropped table of that name.
func (r *Router) LookupSuperTable(ctx context.Context, database, table string) (stable string, exists bool, err error) {
	db, err := r.Database(ctx, database)
	if errors.Is(err, &meta.Error{Code: errcode.NoDatabase}) {
		return "", false, nil
	}
	if err != nil {
		return "", false, err
	}
	g := ShardOf(table, db.Groups)
	if v, ok := r.cluster.Vnode(g); ok && r.cluster.UpToDate(g) {
		stable, exists = superTableIn(v, table)
		if exists {
			return stable, true, nil
		}
	}
	return r.fetchSuperTable(ctx, db, table)
}

// fetchSuperTable is like LookupSuperTable, but always queries the leader of the table's vgroup.
func (r *Router) fetchSuperTable(ctx context.Context, db meta.Database, table string) (stable string, exists bool, err error) {
	p, err := r.Forward(ctx, ShardOf(table, db.Groups), MethodSuperTable, []byte(table), nil)
	if err != nil || p.Rows == 0 || len(p.Columns) == 0 {
		return "", false, err
	}
	return p.Columns[0].Value(0).Text, true, nil
}

// CurrentSuperTable asks the leader of the table's vgroup whether the table exists, and returns its
// super table, if any. It retries if a split replaces that vgroup.
func (r *Router) CurrentSuperTable(ctx context.Context, database, table string) (stable string, exists bool, err error) {
	err = r.RetryOnReroute(ctx, func() error {
		db, err := r.Database(ctx, database)
		if err == nil {
			stable, exists, err = r.fetchSuperTable(ctx, db, table)
		}
		return err
	})
	return stable, exists, err
}

// MethodSuperTable is the RPC method that HandleSuperTable serves.
const MethodSuperTable = "query.madeof"

// HandleSuperTable returns one row with the name of the table's super table, which is empty if it
// has none. It returns no row if the table does not exist.
func (r *Router) HandleSuperTable(ctx context.Context, g id.Group, table []byte) (*Part, error) {
	v, ok := r.cluster.Vnode(g)
	if !ok {
		return nil, consensus.ErrNoGroup
	}
	if err := v.Read(ctx); err != nil {
		return nil, err
	}
	t := NewPart(col.Column{Name: "stable_name", Type: col.TypeVarchar, Length: catalog.MaxNameBytes})
	if stable, exists := superTableIn(v, string(table)); exists {
		t.AddRow(col.Value{Type: col.TypeVarchar, Text: stable})
	}
	return t, nil
}

func superTableIn(v *vnode.Vnode, table string) (stable string, exists bool) {
	if t := v.Table(table); t != nil {
		return SuperTableName(t), true
	}
	return "", v.Stable(table) != nil
}

// SuperTableName returns the name of t's super table, or "" if it has none.
func SuperTableName(t *catalog.Table) string {
	if t.Stable == nil {
		return ""
	}
	return t.Stable.Name
}

// MethodMissing is the RPC method that HandleMissing serves.
const MethodMissing = "query.missing"

// MissingTables asks the leader of g which of its tables do not exist.
func (r *Router) MissingTables(ctx context.Context, g id.Group, tables []string) (missing []string, err error) {
	var body []byte
	for _, name := range tables {
		body = unpack.AppendPrefixed(body, name)
	}
	p, err := r.Forward(ctx, g, MethodMissing, body, nil)
	if err != nil {
		return nil, err
	}
	if len(p.Columns) != 1 {
		return nil, ErrBadResponse
	}
	for i := range p.Rows {
		missing = append(missing, p.Columns[0].Value(i).Text)
	}
	return missing, nil
}

// HandleMissing returns one row for each of the length-prefixed names that no table has.
func (r *Router) HandleMissing(ctx context.Context, g id.Group, names []byte) (*Part, error) {
	v, ok := r.cluster.Vnode(g)
	if !ok {
		return nil, consensus.ErrNoGroup
	}
	if err := v.Read(ctx); err != nil {
		return nil, err
	}
	p := NewPart(col.Column{Name: "table_name", Type: col.TypeVarchar, Length: catalog.MaxNameBytes})
	d := unpack.Checked(names)
	for len(d.Rest()) > 0 {
		if name := catalog.DecodeName(&d); v.Table(name) == nil {
			p.AddRow(col.Value{Type: col.TypeVarchar, Text: name})
		}
	}
	return p, d.End()
}

// MethodWritable is the RPC method that HandleWritable serves.
const MethodWritable = "query.writable"

// writableMargin is how long the result of FetchWritable stays valid while KEEP moves on.
const writableMargin = 5 * time.Second

// FetchWritable returns the oldest and the newest timestamp that the leader of g accepts, by its
// own clock. It excludes the timestamps that expire within writableMargin.
func (r *Router) FetchWritable(ctx context.Context, g id.Group) (oldest, newest int64, err error) {
	p, err := r.Forward(ctx, g, MethodWritable, nil, nil)
	if err != nil {
		return 0, 0, err
	}
	if len(p.Columns) != 1 || len(p.Columns[0].Ints) != 2 {
		return 0, 0, ErrBadResponse
	}
	return p.Columns[0].Ints[0], p.Columns[0].Ints[1], nil
}

// HandleWritable returns the results of FetchWritable as two rows.
func (r *Router) HandleWritable(ctx context.Context, g id.Group, _ []byte) (*Part, error) {
	v, ok := r.cluster.Vnode(g)
	if !ok {
		return nil, consensus.ErrNoGroup
	}
	if err := v.Read(ctx); err != nil {
		return nil, err
	}
	p := NewPart(col.Column{Name: "ts", Type: col.TypeTimestamp})
	p.AddRow(col.Value{Type: col.TypeTimestamp, Int: v.OldestWritable(writableMargin)})
	p.AddRow(col.Value{Type: col.TypeTimestamp, Int: catalog.MaxTimestamp(v.Precision())})
	return p, nil
}
