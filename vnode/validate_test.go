package vnode

import (
	"errors"
	"fmt"
	"math"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/split/shipper"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

func blobColumn(name string) col.Column {
	return col.Column{Name: name, Type: col.TypeBlob, Length: 4 << 20}
}

// insertUnchecked inserts one row without checking its values. The store supports BLOB
// values, but the validator refuses them, as SQL does.
func insertUnchecked(t *testing.T, v *Vnode, table string, row *col.Rows) error {
	t.Helper()
	in, p := v.newInserter(nil), target{}
	defer in.release()
	must(t, in.findTarget(&p, &op.TableRows{Table: table}))
	rows, err := block.ArrangeRows(p.schema.Live(), p.schema.IndexInLive, row)
	must(t, err)
	in.body = append(in.body, 1)
	if err := in.sortAndAppend(&p, rows); err != nil {
		return err
	}
	w, err := newWaiter(t.Context(), op.KindInsert, op.StatementID{}, in.body, in.decodedBytes)
	must(t, err)
	_, err = v.submit(t.Context(), w)
	return err
}

var longText = col.Column{Name: "s", Type: col.TypeVarchar, Length: 8000}

// blockOf encodes rows as the first columns of a schema with the given number of columns. It
// ignores the size limits of a block.
func blockOf(rows *col.Rows, columns int) []byte {
	return new(block.Encoder).AppendSparseRows(nil, &block.SparseRows{Rows: rows}, columns, 0, rows.Len(), 1, nil)
}

// craftedDelivery returns a delivery of plain tables that share their columns. The first gets the blocks.
func craftedDelivery(columns []col.Column, tables []string, blocks ...[]byte) delta.Delivery {
	written := block.Version{HLCTime: hlc.At(testNow), Origin: testCluster + 5}
	var p op.PipeBatchWriter
	def := &op.SchemaDef{Schema: catalog.NewSchema(columns, nil, 0, written.HLCTime)}
	for _, name := range tables {
		p.AddTable(&op.TableState{Name: name, Def: def, Incarnation: catalog.Incarnation{Since: written.HLCTime}, Described: true, Created: written})
	}
	for _, encoded := range blocks {
		p.AddBlock(0, &op.PipedBlock{ShippedBlock: op.ShippedBlock{Newest: written, Block: encoded}, Path: []id.Cluster{written.Origin}})
	}
	return delta.Delivery{Payload: p.Encode(nil)}
}

// craftedSplitRequest returns a split request with blocks for table t.
func craftedSplitRequest(v *Vnode, blocks ...[]byte) []byte {
	request := op.FencingToken{Round: 1}.Append([]byte{byte(op.KindAdoptRows)})
	for _, encoded := range blocks {
		request = (&op.ShippedBlock{Table: v.Table("t").ID, Newest: block.Version{HLCTime: hlc.At(testNow), Origin: testCluster}, Block: encoded}).Append(request)
	}
	return request
}

// allocated returns how many bytes the process allocates during f.
func allocated(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// wantRefused checks that send fails, and that it adds nothing to the log.
func wantRefused(t *testing.T, s *site, source string, send func() error) {
	t.Helper()
	before := len(s.Log.Entries)
	if err := send(); err == nil || len(s.Log.Entries) != before {
		t.Errorf("%s: got %v and %d entries, want a refusal and none", source, err, len(s.Log.Entries)-before)
	}
}

// wantBlocksRefused sends blocks for a table with these columns through a pipe and through a split.
func wantBlocksRefused(t *testing.T, columns []col.Column, blocks ...[]byte) (sink *site) {
	t.Helper()
	_, sink = newSites(t)
	_, err := sink.Deliver(craftedDelivery(columns, []string{"t"}))
	must(t, err)
	wantRefused(t, sink, "pipe", func() error {
		d := craftedDelivery(columns, []string{"t"}, blocks...)
		d.Count = 1
		_, err := sink.Deliver(d)
		return err
	})
	wantRefused(t, sink, "split", func() error {
		_, err := shipper.Adopt(t.Context(), sink, craftedSplitRequest(sink.Vnode, blocks...))
		return err
	})
	return sink
}

func TestEverySourceRefusesValuesThatSQLRefuses(t *testing.T) {
	for name, c := range map[string]struct {
		col.Column
		value col.Value
	}{
		"NaN":           {col.Column{Type: col.TypeDouble}, col.Value{Float: math.NaN()}},
		"infinity":      {col.Column{Type: col.TypeDouble}, col.Value{Float: math.Inf(-1)}},
		"FLOAT":         {col.Column{Type: col.TypeFloat}, col.Value{Float: 1e300}},
		"BOOL":          {col.Column{Type: col.TypeBool}, col.Value{Int: 2}},
		"TINYINT":       {col.Column{Type: col.TypeTinyInt}, col.Value{Int: 128}},
		"INT UNSIGNED":  {col.Column{Type: col.TypeUInt}, col.Value{Int: -1}},
		"long VARCHAR":  {col.Column{Type: col.TypeVarchar, Length: 2}, col.Value{Text: "abc"}},
		"long NCHAR":    {col.Column{Type: col.TypeNChar, Length: 2}, col.Value{Text: "abc"}},
		"invalid UTF-8": {col.Column{Type: col.TypeNChar, Length: 2}, col.Value{Text: "\xff"}},
		"BLOB":          {blobColumn(""), col.Value{Text: "a"}},
	} {
		t.Run(name, func(t *testing.T) {
			c.Name, c.value.Type = "x", c.Type
			for _, n := range []int{1, 20} {
				rows := repeated(c.Column, c.value, n, 0, 1)
				s := wantBlocksRefused(t, tableColumns(c.Column), blockOf(rows, 1))
				s.run(op.CreateStable{Name: "st", Columns: tableColumns(sensorColumns...), Tags: []col.Column{c.Column}})
				for _, cmd := range []op.Op{
					op.Insert{Tables: []op.TableRows{{Table: "t", Rows: rows}}},
					op.CreateChild{Name: "c", Using: op.Using{Stable: "st", Tags: []col.Value{c.value}}},
				} {
					wantRefused(t, s, fmt.Sprintf("%T", cmd), func() error { _, err := s.Write(t.Context(), op.Statement{Op: cmd}); return err })
				}
			}
		})
	}
}

func TestEverySourceRefusesTablesThatSQLRefuses(t *testing.T) {
	number := col.Column{Name: "n", Type: col.TypeInt}
	text := func(name string, length int) col.Column {
		return col.Column{Name: name, Type: col.TypeVarchar, Length: length}
	}
	for name, columns := range map[string][]col.Column{
		"a\tb":           {number},
		"a`b":            {number},
		"\xff":           {number},
		"back quote":     {text("a`b", 1)},
		"long name":      {text(strings.Repeat("a", 193), 1)},
		"twice":          {number, number},
		"no length":      {text("a", 0)},
		"too long":       {text("a", 65518)},
		"too wide":       {text("a", 40000), text("b", 40000)},
		"JSON column":    {{Name: "j", Type: col.TypeJSON, Length: 16 << 10}},
		"too many":       append(widestColumns()[1:], number),
		"only timestamp": {},
	} {
		_, s := newSites(t)
		columns = tableColumns(columns...)
		wantRefused(t, s, name+": CREATE", func() error {
			_, err := s.Write(t.Context(), op.Statement{Op: op.CreateTable{Name: name, Columns: columns}})
			return err
		})
		wantRefused(t, s, name+": pipe", func() error { _, err := s.Deliver(craftedDelivery(columns, []string{name})); return err })
		wantRefused(t, s, name+": split", func() error {
			record := catalog.AppendTable(nil, catalog.NewTable(1, &catalog.Object{Name: name, Schema: catalog.NewSchema(columns, nil, 0, 1)}, nil))
			_, err := shipper.Adopt(t.Context(), s, (&op.CatalogBatch{FencingToken: op.FencingToken{Round: 1}, Add: [][]byte{record}}).Append([]byte{byte(op.KindAdoptTables)}))
			return err
		})
	}
}

func TestStatementsThatApplyCannotDecodeAreRefused(t *testing.T) {
	_, s := newSites(t)
	for _, cmd := range []op.Op{op.Trash{}, op.Undrop{Name: strings.Repeat("a", 200)}, op.SetKeep{}, op.Dated{Date: op.Date{HLCTime: 1}, Op: createSensor("t")}} {
		wantRefused(t, s, fmt.Sprint(cmd), func() error { _, err := s.Write(t.Context(), op.Statement{Op: cmd}); return err })
	}
}

func TestRestoreRefusesDuplicateNames(t *testing.T) {
	_, s := newSites(t)
	tag, value := []col.Column{{Name: "g", Type: col.TypeInt}}, col.Value{Type: col.TypeInt}
	s.run(op.CreateStable{Name: "a", Columns: tableColumns(sensorColumns...), Tags: tag}, op.CreateStable{Name: "b", Columns: tableColumns(sensorColumns...), Tags: tag})
	under := func(stable string) *op.Using { return &op.Using{Stable: stable, Tags: []col.Value{value}} }
	twice := numbers(1, 1, 1)
	twice.Columns[1] = twice.Columns[0]
	for name, tables := range map[string][]op.TableRows{
		"table":  {{Table: "x", Using: under("a"), Rows: numbers(1, 1, 1)}, {Table: "x", Using: under("b"), Rows: numbers(1, 1, 1)}},
		"column": {{Table: "x", Using: under("a"), Rows: twice}},
		"tag":    {{Table: "x", Using: &op.Using{Stable: "a", TagNames: []string{"g", "g"}, Tags: []col.Value{value, value}}, Rows: numbers(1, 1, 1)}},
	} {
		wantRefused(t, s, name, func() error { return s.Restore(t.Context(), tables) })
	}
}

func TestMalformedBlocksAreRefused(t *testing.T) {
	c := col.Column{Name: "n", Type: col.TypeBigInt}
	unsorted := repeated(c, col.Value{}, 3, 0, 2)
	unsorted.Timestamps[1] += 5
	wrongSum := blockOf(repeated(c, col.Value{Int: 1}, 20, 0, 1), 1)
	wrongSum[len(wrongSum)-5]++ // the last byte of the directory
	good := blockOf(repeated(c, col.Value{}, 3, 0, 1), 1)
	for name, encoded := range map[string][]byte{
		"unsorted":  blockOf(unsorted, 1),
		"year 3000": blockOf(repeated(c, col.Value{}, 1, catalog.MaxTimestamp(col.Millisecond), 1), 1),
		"wrong sum": wrongSum,
		"truncated": good[:len(good)-1],
	} {
		t.Run(name, func(t *testing.T) { wantBlocksRefused(t, tableColumns(c), encoded) })
	}
}

func TestDecodedSizeIsBoundedBeforeDecoding(t *testing.T) {
	text, wide := col.Value{Text: strings.Repeat("x", 8000)}, widestColumns()
	for name, c := range map[string]struct {
		columns []col.Column
		blocks  [][]byte
	}{
		"dictionary":        {tableColumns(longText), [][]byte{blockOf(repeated(longText, text, 2000, 0, 1), 1)}},
		"absent columns":    {wide, [][]byte{blockOf(repeated(wide[1], col.Value{}, block.MaxRows, 0, 1), sql.NarrowColumns-1)}},
		"many dictionaries": {tableColumns(longText), slices.Repeat([][]byte{blockOf(repeated(longText, col.Value{Text: text.Text[:50]}, 4096, 0, 1), 1)}, 200)},
		"many constants":    {wide[:2], slices.Repeat([][]byte{blockOf(repeated(wide[1], col.Value{}, block.MaxRows, 0, 1), 1)}, 1000)},
	} {
		t.Run(name, func(t *testing.T) {
			if n := allocated(func() { wantBlocksRefused(t, c.columns, c.blocks...) }); n > 48<<20 {
				t.Errorf("allocated %d MiB", n>>20)
			}
		})
	}
	_, s := newSites(t)
	var names []string
	for i := range 200 {
		names = append(names, fmt.Sprint("t", i))
	}
	wantRefused(t, s, "shared definition", func() error { _, err := s.Deliver(craftedDelivery(wide, names)); return err })
}

// Each entry is within the limits, but a flush decodes all blocks that overlap at once. So the
// head must be flushed in time, also when a replay applies the entries in one call.
func TestOverlappingBlocksFillTheHead(t *testing.T) {
	v, l := leader(t, testConfig(t.TempDir()))
	write(t, v, op.CreateTable{Name: "t", Columns: tableColumns(longText)})
	text, blocks := col.Value{Text: strings.Repeat("x", 8000)}, 330
	for i := range int64(blocks) { // each overlaps only blocks that are 20 or more before it
		write(t, v, op.Insert{Tables: []op.TableRows{{Table: "t", Rows: repeated(longText, text, 32, i%20*1000+i/20, 20)}}})
	}
	replica := openTest(t, testConfig(t.TempDir()), nil)
	_, err := replica.Apply(l.Entries)
	must(t, err)
	if durable, err := replica.Checkpoint(t.Context()); durable == 0 || err != nil {
		t.Errorf("got checkpoint %d, %v after %d MiB of overlapping blocks, want a flush", durable, err, blocks*32*8000>>20)
	}
}

// compressibleTables fills tables with rows whose decoded size exceeds the limit of one statement.
func compressibleTables(s *site) {
	wide, longest := widestColumns(), col.Column{Name: "s", Type: col.TypeVarchar, Length: 65517}
	s.run(op.CreateTable{Name: "wide", Columns: wide}, op.CreateTable{Name: "texts", Columns: tableColumns(longText)},
		op.CreateTable{Name: "longest", Columns: tableColumns(longest)})
	s.run(op.Insert{Tables: []op.TableRows{
		{Table: "wide", Rows: repeated(wide[7], col.Value{Int: 7}, 400, 0, 1)},
		{Table: "texts", Rows: repeated(longText, col.Value{Text: strings.Repeat("x", 400)}, 90_000, 0, 1)},
		{Table: "longest", Rows: repeated(longest, col.Value{Text: strings.Repeat("x", longest.Length)}, 20, 0, 1)},
	}})
}

func TestSendersStayWithinTheDecodedLimit(t *testing.T) {
	sample.SkipBulk(t)
	t.Parallel()
	a, b := newSites(t)
	a.must(exchange(a, b))
	compressibleTables(a)
	want := mustDigest(t, a.Vnode)
	check := func(name string, v *Vnode) {
		if got := mustDigest(t, v); got.Sum != want.Sum {
			t.Errorf("%s: got %d rows, want the %d of the source", name, got.Rows, want.Rows)
		}
	}
	a.must(a.ship(b))
	check("log", b.Vnode)
	s := newTestSplit(t, 1)
	s.Old = a.Vnode
	s.Finish(t, s.Shipper(), 1)
	check("split", s.Next[0])
}

func TestLongBlockIsSplitForWiderSink(t *testing.T) {
	_, s := newSites(t)
	wide := widestColumns()
	s.run(op.CreateTable{Name: "t", Columns: wide})
	done, err := s.Deliver(craftedDelivery(wide[:2], []string{"t"}, blockOf(repeated(wide[1], col.Value{Int: 7}, 400, 0, 1), 1)))
	if got := scanText(t, s.Vnode, scanRequest{Table: "t", Columns: []string{"c1"}}); err != nil || done.Stored != 400 || len(got) != 400 || got[399] != "t 399 7" {
		t.Errorf("got %+v, %v and %d rows, want 400", done, err, len(got))
	}
}

// retiredSchema returns a schema with n retirements of columns that it does not have.
func retiredSchema(columns []col.Column, n int) *catalog.Schema {
	s := catalog.NewSchema(columns, nil, 0, hlc.At(testNow))
	for i := range n {
		gone := catalog.Field{Column: col.Column{Name: fmt.Sprint("r", i), Type: col.TypeInt, Length: 4}, Role: catalog.RoleColumn, Incarnation: catalog.Incarnation{Since: 1}}
		s.Naming.Retired = append(s.Naming.Retired, catalog.Retirement{Field: gone, Next: catalog.Incarnation{Since: hlc.Timestamp(2 + i)}})
	}
	return s
}

// describedAs returns a batch that names the plain table t once for each schema.
func describedAs(schemas ...*catalog.Schema) []byte {
	var p op.PipeBatchWriter
	for _, s := range schemas {
		p.AddTable(&op.TableState{Name: "t", Def: &op.SchemaDef{Schema: s}, Incarnation: catalog.Incarnation{Since: hlc.At(testNow)}, Described: true})
	}
	return p.Encode(nil)
}

func TestDefinitionsAreBoundedWhileDecoding(t *testing.T) {
	sample.SkipBulk(t)
	var many op.PipeBatchWriter
	for range 200 {
		many.AddSchema(&op.SchemaDef{Schema: retiredSchema(widestColumns()[:2], catalog.MaxRetirements)})
	}
	for name, batch := range map[string][]byte{
		"retirements": describedAs(retiredSchema(widestColumns()[:2], 100*catalog.MaxRetirements)),
		"definitions": many.Encode(nil),
	} {
		_, sink := newSites(t)
		bytes := allocated(func() {
			wantRefused(t, sink, name, func() error {
				_, err := sink.Deliver(delta.Delivery{Payload: batch})
				return err
			})
		})
		if bytes > 3*op.MaxDecodedBytes {
			t.Errorf("%s: allocated %d bytes", name, bytes)
		}
	}
}

// Each mention of a wide table costs Apply a merge of the whole schema, however short it is.
func TestMergeOfOneEntryIsBounded(t *testing.T) {
	sample.SkipBulk(t)
	_, sink := newSites(t)
	const mentions = 40
	_, err := sink.Deliver(delta.Delivery{Payload: describedAs(retiredSchema(widestColumns()[:sql.NarrowColumns-2*mentions], catalog.MaxRetirements))})
	must(t, err)
	var narrow []*catalog.Schema
	for i := range mentions {
		narrow = append(narrow, retiredSchema([]col.Column{tableColumns()[0], {Name: fmt.Sprint("x", i), Type: col.TypeInt, Length: 4}}, 0))
	}
	width := func() int { return len(sink.Table("t").Schema().Columns) }
	before := width()

	_, err = sink.Propose(t.Context(), op.KindMergeTables, append(catalog.AppendGrace(nil, catalog.Grace{}), describedAs(narrow...)...))
	if merged := width() - before; err != nil || merged == 0 || merged > mentions/4 {
		t.Errorf("one entry merged %d of %d definitions: %v", merged, mentions, err)
	}
	_, err = sink.Deliver(delta.Delivery{StreamCheckpoint: op.StreamCheckpoint{Count: 1}, Payload: describedAs(narrow...)})
	if merged := width() - before; err != nil || merged != mentions {
		t.Errorf("the delivery merged %d of %d definitions: %v", merged, mentions, err)
	}
}

func TestDeliveredDeleteIsAudited(t *testing.T) {
	_, sink := newSites(t)
	var p op.PipeBatchWriter
	now := block.Version{HLCTime: hlc.At(testNow), Origin: testCluster + 5}
	p.AddTable(&op.TableState{
		Name: "t", Def: &op.SchemaDef{Schema: retiredSchema(widestColumns()[:2], 0)}, Incarnation: catalog.Incarnation{Since: now.HLCTime}, Described: true,
		Tombstones: catalog.RangeTombstones{{Range: block.Range{From: 0, To: testNow.UnixMilli()}, UpTo: now}},
	})
	var actions []string
	audit := func(action string, tables []string) { actions = append(actions, fmt.Sprint(action, tables)) }
	_, err := sink.Deliver(craftedDelivery(widestColumns()[:2], []string{"t"}))
	must(t, err)
	_, err = delta.Deliver(t.Context(), sink, delta.Delivery{StreamCheckpoint: op.StreamCheckpoint{Count: 1}, Payload: p.Encode(nil)}, delta.DeliverOptions{Owns: vtest.OwnsAll, Audit: audit})
	if err != nil || !slices.Equal(actions, []string{"delete from[t]"}) {
		t.Errorf("got %q, %v, want the DELETE", actions, err)
	}
}

func TestDeliveredTombstonesOfATableAreBounded(t *testing.T) {
	sample.SkipBulk(t)
	_, sink := newSites(t)
	now, columns := block.Version{HLCTime: hlc.At(testNow), Origin: testCluster + 5}, widestColumns()[:2]
	_, err := sink.Deliver(craftedDelivery(columns, []string{"t"}))
	must(t, err)
	var deliveries uint64
	deliver := func(first, n int64) error { // every second millisecond, so that no two ranges merge
		list := make(catalog.RangeTombstones, n)
		for i := range n {
			from := testNow.UnixMilli() + 2*(first+i)
			list[i] = catalog.RangeTombstone{Range: block.Range{From: from, To: from + 1}, UpTo: now}
		}
		var p op.PipeBatchWriter
		p.AddTable(&op.TableState{Name: "t", Def: &op.SchemaDef{Schema: retiredSchema(columns, 0)}, Incarnation: catalog.Incarnation{Since: now.HLCTime}, Described: true, Tombstones: list})
		deliveries++
		_, err := sink.Deliver(delta.Delivery{StreamCheckpoint: op.StreamCheckpoint{Count: deliveries}, Payload: p.Encode(nil)})
		return err
	}
	const step = apply.MaxDeliveredTombstones / 16
	for first := int64(0); first < apply.MaxDeliveredTombstones; first += step {
		must(t, deliver(first, step))
	}
	must(t, deliver(0, 1)) // a tombstone that the table has does not count
	wantRefused(t, sink, "pipe", func() error {
		err := deliver(apply.MaxDeliveredTombstones, 1)
		if !errors.Is(err, fault.ErrTooLarge) {
			t.Errorf("got %v, want %v", err, fault.ErrTooLarge)
		}
		return err
	})
}
