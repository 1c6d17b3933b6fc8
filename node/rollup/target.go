package rollup

import (
	"cmp"
	"context"
	"fmt"
	"hash/maphash"
	"slices"
	"sync/atomic"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/fit"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/node/query"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// This file reads and writes the target of a rollup, and serves the calls to the leaders of its vgroups.
// Every write of rows and tags carries the fencing token of its vgroup (op.FencedID).

const (
	// batchBytes is the size at which a batch of rows or tags is sent.
	batchBytes = ingest.MaxWriteBytes / 4
	// childTTLDays lets a table of the target expire after its last row, like the series of a collector.
	childTTLDays = 1
)

const (
	methodFence rpc.JSON[op.Fence, fenceResponse] = "rollup.fence"
	methodTags  rpc.JSON[tagsRequest, rpc.None]   = "rollup.tags"
)

// A target is the target of a rollup during one pass, or during CREATE STREAM. It is used by one goroutine.
type target struct {
	*definition
	service *Service
	session access.Session
	db      meta.Database
	isNew   bool // this CREATE STREAM has created it

	sourceSchema *catalog.Schema // gives the tags of the source's tables
	columns      []string        // the name in the target of each column of the query
	tagNames     []string

	tokens     map[id.Group]id.Index
	statements atomic.Uint64 // counts the IDs under the tokens; a write takes them concurrently

	batch        []ingest.TableRows
	pendingBytes int
	written      int64
}

// openTarget checks the rights of the session and the settings of both databases.
func (s *Service) openTarget(ctx context.Context, d *definition, session access.Session) (*target, error) {
	ctx, cancel := s.withMaxWait(ctx)
	defer cancel()
	if user := s.Access.UserOf(session); !user.Enabled {
		return nil, fmt.Errorf("the owner %s is disabled or does not exist: enable that user, or create the stream again", session.User)
	}
	if err := s.Access.Allow(ctx, session, access.RequestName("stream "+d.Name), d.Permissions()...); err != nil {
		return nil, err
	}
	source, err := s.Router.Database(ctx, d.source.Database)
	if err != nil {
		return nil, err
	}
	db, err := s.Router.Database(ctx, d.Target.Database)
	if err != nil {
		return nil, err
	}
	t := &target{definition: d, service: s, session: session, db: db}
	return t, d.checkDatabases(source, db, s.Now())
}

// resultColumns compiles the query, and returns the columns that a new target needs.
func (t *target) resultColumns(ctx context.Context, sourceTags []sql.Column) ([]sql.Column, error) {
	if err := t.checkSource(sourceTags); err != nil {
		return nil, err
	}
	noTable := []string{t.source.Name} // no child has the name of its super table
	result, err := t.service.Engine.Run(ctx, t.session, []byte(t.results(noTable, block.Range{}.OrAllTime()).String()))
	if err != nil {
		return nil, err
	}
	defer result.Close()
	columns := route.Declarations(result.Columns[:len(result.Columns)-1]) // without tbname
	columns[0].Name = cmp.Or(t.Query.Items[0].Alias, "ts")
	t.namePreviousColumns(columns)
	return columns, nil
}

// extend adds, widens and converts the columns and tags that the target needs. It fails if a type still differs.
func (t *target) extend(ctx context.Context, sourceTags []sql.Column) error {
	columns, err := t.resultColumns(ctx, sourceTags)
	if err != nil {
		return err
	}
	have, err := t.service.fetchSchema(ctx, t.db, t.Target.Name)
	if err != nil {
		return fmt.Errorf("read the schema of the target %s: %w", t.Target, err)
	}
	columns[0].Name = have.Columns[0].Name
	if have.Columns, err = t.convert(ctx, have.Columns, columns); err != nil {
		return err
	}
	schema := fit.New(have.Columns, have.Tags, true)
	if err := schema.Extend(columns, sourceTags); err != nil {
		return invalid("the results do not fit the target %s: %v; RENAME that column or tag of the target", t.Target, err)
	}
	t.columns, t.tagNames = namesOf(columns), namesOf(sourceTags)
	var steps []sql.Statement
	for _, change := range schema.Alterations() {
		steps = append(steps, &sql.AlterTable{Table: t.Target, Stable: true, Alteration: change})
	}
	if len(steps) == 0 {
		return nil
	}
	session := t.session
	session.Database = t.db.Name
	return t.service.Engine.ExtendSchemas(ctx, session, steps)
}

// convert follows a MODIFY COLUMN of the source: it converts the integer columns of the target whose
// results are now DOUBLE. It returns the new columns of the target.
func (t *target) convert(ctx context.Context, stored, results []sql.Column) ([]sql.Column, error) {
	stored = slices.Clone(stored)
	for _, c := range results {
		i := catalog.IndexOf(stored, c.Name)
		if i < 0 || !fit.Converts(stored[i].Type, c.Type) {
			continue
		}
		result, err := t.service.Engine.Run(ctx, t.session, []byte(sql.ConvertColumn(t.Target, c.Name).String()))
		if err != nil {
			return nil, fmt.Errorf("convert column %s of the target %s to DOUBLE: %w", c.Name, t.Target, err)
		}
		result.Close()
		stored[i] = c
	}
	return stored, nil
}

func namesOf(columns []sql.Column) (names []string) {
	for _, c := range columns {
		names = append(names, c.Name)
	}
	return names
}

type fenceResponse struct {
	Token  id.Index
	Serial uint64 // of the target
}

// fence obtains a token from every vgroup of the target. It fails unless r has written that target (U6).
func (t *target) fence(ctx context.Context, r meta.Rollup, f op.Fence) error {
	ctx, cancel := t.service.withMaxWait(ctx)
	defer cancel()
	groups := t.db.Groups
	responses, errs := make([]fenceResponse, len(groups)), make([]error, len(groups))
	route.FanOut(len(groups), func(i int) { responses[i], errs[i] = methodFence.Call(ctx, t.service.Host.Forward, groups[i], f) })
	if err := route.MostSevere(errs); err != nil {
		return fmt.Errorf("open the target %s: %w", t.Target, err)
	}
	t.tokens = map[id.Group]id.Index{}
	for i, g := range groups {
		if err := r.CheckTarget(responses[i].Serial); err != nil {
			return err
		}
		t.tokens[g] = responses[i].Token
	}
	return nil
}

// serveFence serves methodFence.
func (s *Service) serveFence(ctx context.Context, g id.Group, f op.Fence) (fenceResponse, error) {
	v, ok := s.Host.Vnode(g)
	if !ok {
		return fenceResponse{}, consensus.ErrNoGroup
	}
	if v.Superseded() {
		return fenceResponse{}, fault.ErrSuperseded
	}
	token, err := s.propose(ctx, v, op.KindFence, f.Append(nil))
	if err != nil {
		return fenceResponse{}, err
	}
	stable := v.Stable(f.Stable)
	if stable == nil {
		return fenceResponse{}, fault.ErrNoStable
	}
	return fenceResponse{Token: token, Serial: stable.Serial}, nil
}

// allocateIDs returns the first of n statement IDs for vgroup g. The vgroup refuses them if it is the
// successor in a split, or if the IDs are used up. The next pass then continues.
func (t *target) allocateIDs(g id.Group, n int) op.StatementID {
	end := t.statements.Add(uint64(n))
	if end > op.MaxFencedStatements {
		return op.FencedID(0, 0)
	}
	return op.FencedID(t.tokens[g], end-uint64(n))
}

// A resultKey identifies the result of one window in one table of the target.
type resultKey struct {
	child string
	start int64
}

// storedRows holds the hashes of rows of the target.
type storedRows struct {
	seed   maphash.Seed
	hashes map[uint64]uint64 // by the hash of a resultKey
	buffer []byte
}

func (s *storedRows) hash(child string, row []sql.Value) (key, values uint64) {
	s.buffer = catalog.AppendValues(s.buffer[:0], row)
	return maphash.Comparable(s.seed, resultKey{child, row[0].Int}), maphash.Bytes(s.seed, s.buffer)
}

// has reports whether the target is known to have row.
func (s *storedRows) has(child string, row []sql.Value) bool {
	key, values := s.hash(child, row)
	stored, ok := s.hashes[key]
	return ok && stored == values
}

// read returns the results that the target has for some source tables. It omits those beyond
// maxStoredRows, which are then written again.
func (t *target) read(ctx context.Context, tables []string, span block.Range) (*storedRows, error) {
	s := &storedRows{seed: maphash.MakeSeed(), hashes: map[uint64]uint64{}}
	return s, t.service.eachPage(ctx, t.session, t.stored(t.columns, t.childNames(tables), span), func(page *query.Result) error {
		for n, row := range rowsOf(page) {
			if key, values := s.hash(tableOf(page, n), row); len(s.hashes) < maxStoredRows {
				s.hashes[key] = values
			}
		}
		return nil
	})
}

// add adds a result of a source table to the batch. It retains the texts of row until flush.
func (t *target) add(ctx context.Context, source *catalog.Table, row []sql.Value) error {
	child := t.childName(source.Name)
	if len(t.batch) == 0 || t.batch[len(t.batch)-1].Table != child {
		rows := ingest.TableRows{
			Table: child, SuperTable: t.Target.Name, TTLDays: childTTLDays,
			TagNames: t.tagNames, TagValues: source.TagsIn(t.sourceSchema), Columns: t.columns,
		}
		t.batch = append(t.batch, rows)
		t.pendingBytes += rows.Bytes()
	}
	last := &t.batch[len(t.batch)-1]
	last.Values = append(last.Values, row...)
	t.pendingBytes += (&ingest.TableRows{Values: row}).Bytes()
	if t.pendingBytes < batchBytes {
		return nil
	}
	return t.flush(ctx)
}

// flush writes the batch.
func (t *target) flush(ctx context.Context) error {
	if len(t.batch) == 0 {
		return nil
	}
	ctx = ingest.WithStatementIDs(ctx, func(g id.Group) op.StatementID { return t.allocateIDs(g, 1) })
	n, err := t.service.Writer.Write(ctx, t.session, t.db.Name, t.batch)
	if err != nil {
		return fmt.Errorf("write into the target %s: %w", t.Target, err)
	}
	t.written += n
	t.batch, t.pendingBytes = t.batch[:0], 0
	return nil
}

// takeWritten returns the number of rows that were written since the last call.
func (t *target) takeWritten() int64 {
	n := t.written
	t.written = 0
	return n
}

// A tagsRequest sets the tags of those tables that exist and have other values. NULL replaces no value
// (U3): that is what a tag has after it was dropped and added again.
type tagsRequest struct {
	Stable  string
	Names   []string
	Tables  []string
	Values  [][]byte       // for each table, encoded by catalog.AppendValues
	FirstID op.StatementID // the following tables have the following IDs
}

// setTags copies the tags of source tables to the target.
func (t *target) setTags(ctx context.Context, sources []*catalog.Table) error {
	for len(sources) > 0 {
		requests := map[id.Group]tagsRequest{}
		for bytes := 0; len(sources) > 0 && bytes < batchBytes; sources = sources[1:] {
			child, values := t.childName(sources[0].Name), catalog.AppendValues(nil, sources[0].TagsIn(t.sourceSchema))
			g := route.ShardOf(child, t.db.Groups)
			r := requests[g]
			r.Tables = append(r.Tables, child)
			r.Values = append(r.Values, values)
			requests[g] = r
			bytes += len(child) + len(values)
		}
		for g, r := range requests {
			r.Stable, r.Names = t.Target.Name, t.tagNames
			r.FirstID = t.allocateIDs(g, len(r.Tables))
			callCtx, cancel := t.service.withMaxWait(ctx)
			_, err := methodTags.Call(callCtx, t.service.Host.Forward, g, r)
			cancel()
			if err != nil {
				return fmt.Errorf("set the tags of the target %s: %w", t.Target, err)
			}
		}
	}
	return nil
}

// serveTags serves methodTags.
func (s *Service) serveTags(ctx context.Context, g id.Group, r tagsRequest) (rpc.None, error) {
	v, err := s.readable(ctx, g)
	if err != nil {
		return rpc.None{}, err
	}
	changes, err := r.changes(v)
	for len(changes) > 0 && err == nil {
		errs := v.WriteMany(ctx, changes)
		err = route.MostSevere(errs)
		changes = changes[len(errs):]
	}
	return rpc.None{}, err
}

// changes returns a statement for each table of v whose tags differ from r.
func (r *tagsRequest) changes(v *vnode.Vnode) (list []op.Statement, _ error) {
	if len(r.Values) != len(r.Tables) {
		return nil, fault.ErrBadStatement
	}
	for n, name := range r.Tables {
		t := v.Table(name)
		if t == nil || t.Stable == nil || t.Stable.Name != r.Stable {
			continue
		}
		d := unpack.Checked(r.Values[n])
		values := catalog.DecodeValues(&d, catalog.MaxTags)
		if d.End() != nil || len(values) != len(r.Names) {
			return nil, fault.ErrBadStatement
		}
		schema, set := t.Schema(), op.SetTags{Table: name}
		for i, tag := range r.Names {
			at := catalog.IndexOf(schema.Tags(), tag)
			if values[i].IsNull() || at >= 0 && schema.Tag(t, at) == values[i] {
				continue
			}
			set.Names = append(set.Names, tag)
			set.Tags = append(set.Tags, values[i])
		}
		if len(set.Names) > 0 {
			stmtID := op.StatementID{Boot: r.FirstID.Boot, Seq: r.FirstID.Seq + uint64(n)}
			list = append(list, op.Statement{ID: stmtID, Op: set})
		}
	}
	return list, nil
}
