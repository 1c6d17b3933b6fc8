package op

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/test/support/testrows"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

var intTags = []col.Column{{Name: "x", Type: col.TypeInt, Length: 4}}

func schemaOf(columns int, tags []col.Column) *catalog.Schema {
	list := testrows.TableColumns()
	for i := range columns {
		list = append(list, col.Column{Name: fmt.Sprint("c", i), Type: col.TypeInt, Length: 4})
	}
	return catalog.NewSchema(list, tags, 0, 1)
}

func decodeBatch(w *PipeBatchWriter, known KnownSchemas) (*PipeBatch, error) {
	d := unpack.Checked(w.Encode(nil))
	return DecodeDeliveredBatch(&d, known), d.End()
}

func TestPipeBatchIsValidated(t *testing.T) {
	plain, stable := schemaOf(1, nil), schemaOf(1, intTags)
	for name, c := range map[string]struct {
		def     SchemaDef
		sumOf   uint64 // the table of a checksum; the batch has the tables 0 and 1
		refused bool
	}{
		"plain table":                  {SchemaDef{Schema: plain}, 1, false},
		"super table":                  {SchemaDef{Name: "st", Schema: stable}, 1, false},
		"dropped table":                {SchemaDef{Name: "st"}, 0, false},
		"rows of a dropped table":      {SchemaDef{Name: "st"}, 1, true},
		"rows of an unknown table":     {SchemaDef{Schema: plain}, 2, true},
		"plain table with tags":        {SchemaDef{Schema: stable}, 0, true},
		"super table without tags":     {SchemaDef{Name: "st", Schema: plain}, 0, true},
		"no columns":                   {SchemaDef{Schema: schemaOf(0, nil)}, 0, true},
		"invalid name":                 {SchemaDef{Name: strings.Repeat("s", 1+catalog.MaxNameBytes)}, 0, true},
		"reference outside a delivery": {SchemaDef{Name: "st", Schema: stable, Reference: SchemaDigest{1}}, 0, true},
	} {
		var w PipeBatchWriter
		w.AddTable(&TableState{Name: "a", Def: &SchemaDef{Schema: plain}})
		w.AddTable(&TableState{Name: "b", Def: &c.def})
		w.AddChecksum(RangeChecksum{Table: c.sumOf})
		if p, err := decodeBatch(&w, nil); (err != nil) != c.refused || err == nil && p.DecodedBytes != w.DecodedBytes {
			t.Errorf("%s: got %v, and the decoded sizes %d and %d", name, err, p.DecodedBytes, w.DecodedBytes)
		}
	}
}

type schemasByDigest map[SchemaDigest]*catalog.Schema

func (m schemasByDigest) Find(_ string, d SchemaDigest) *catalog.Schema   { return m[d] }
func (m schemasByDigest) Add(_ string, d SchemaDigest, s *catalog.Schema) { m[d] = s }

func TestOnlyLongSchemasOfSuperTablesAreReferenced(t *testing.T) {
	for _, c := range []struct {
		def  SchemaDef
		want error
	}{
		{SchemaDef{Name: "st", Schema: schemaOf(catalog.ManyColumns+1, intTags)}, nil},
		{SchemaDef{Name: "st", Schema: schemaOf(catalog.ManyColumns, intTags)}, fault.ErrUndescribed},
		{SchemaDef{Schema: schemaOf(catalog.ManyColumns+1, nil)}, fault.ErrUndescribed},
	} {
		var first, second PipeBatchWriter
		known := schemasByDigest{}
		first.AddSchema(&c.def)
		c.def.Reference = DigestOf(c.def.Schema)
		second.AddSchema(&c.def)
		if _, err := decodeBatch(&first, known); err != nil {
			t.Fatal(err)
		}
		if _, err := decodeBatch(&second, known); !errors.Is(err, c.want) {
			t.Errorf("%q with %d columns: got %v, want %v", c.def.Name, len(c.def.Schema.Live()), err, c.want)
		}
	}
}

func TestPipeBatchIsFullAtEachLimit(t *testing.T) {
	filled := func(bytes int) section { return section{count: 1, bytes: make([]byte, bytes)} }
	for name, writer := range map[string]func(less int) PipeBatchWriter{
		"bytes":        func(less int) PipeBatchWriter { return PipeBatchWriter{blocks: filled(fullPipeBatchBytes - less)} },
		"decoded size": func(less int) PipeBatchWriter { return PipeBatchWriter{DecodedBytes: FullDecodedBytes - less} },
		"blocks": func(less int) PipeBatchWriter {
			return PipeBatchWriter{blocks: section{count: MaxPipeBatchBlocks - less}}
		},
		"tables": func(less int) PipeBatchWriter {
			return PipeBatchWriter{tables: section{count: maxPipeBatchItems - less}}
		},
		"rows beside a long schema": func(less int) PipeBatchWriter {
			return PipeBatchWriter{schemas: filled(fullPipeBatchBytes), blocks: filled(fullPipeBatchBytes/4 - less)}
		},
	} {
		if below, at := writer(1), writer(0); below.Full() || !at.Full() {
			t.Errorf("%s: full below the limit: %t, at the limit: %t", name, below.Full(), at.Full())
		}
	}
}

func TestBoundsOfPipedBlocks(t *testing.T) {
	row := &block.SparseRows{Rows: testrows.Sensor(1, 1, 0), Indexes: []int{0, 1}}
	complete, partial := block.AppendOneRow(nil, row, 2, 0, 1), block.AppendOneRow(nil, row, 3, 0, 1)
	for _, c := range []struct {
		encoded []byte
		path    id.Cluster
		oldest  hlc.Timestamp
	}{{complete, 7, 9}, {partial, 7, 9}, {complete, ResyncPathFlag, 9}, {partial, ResyncPathFlag, 0}} {
		var w PipeBatchWriter
		b := PipedBlock{ShippedBlock{Newest: block.Version{HLCTime: 9}, Block: c.encoded}, []id.Cluster{c.path}}
		w.AddBlock(w.AddTable(&TableState{Name: "t", Def: &SchemaDef{Schema: schemaOf(2, nil)}}), &b)
		if p, err := decodeBatch(&w, nil); err != nil || p.Oldest != c.oldest || p.Newest() != 9 {
			t.Errorf("%+v: got %d to %d, %v", c, p.Oldest, p.Newest(), err)
		}
	}
}

func TestMergeTags(t *testing.T) {
	tag := func(n int64, written hlc.Timestamp) TagState {
		return TagState{col.Value{Type: col.TypeInt, Int: n}, block.Version{HLCTime: written}}
	}
	schema, ascending := schemaOf(1, intTags), []TagState{tag(9, 1), tag(1, 2), tag(2, 2)}
	for i, remote := range ascending {
		for j, local := range ascending {
			state, tags := TableState{Def: &SchemaDef{Schema: schema}, Tags: []TagState{remote}}, []TagState{local}
			if changed := state.MergeTags(schema, tags); changed != (i > j) || tags[0] != ascending[max(i, j)] {
				t.Errorf("merging %v into %v: got %v, %t", remote, local, tags[0], changed)
			}
		}
	}
}

func TestOmitRemovals(t *testing.T) {
	schema, drop := schemaOf(1, nil), catalog.TableTombstone{TableSince: 5, DroppedAt: 6}
	schema.Naming.Retired = catalog.Retirements{{Next: catalog.Incarnation{Since: 7}}}
	p := PipeBatch{
		Schemas: []*SchemaDef{{TableTombstone: drop}, {Schema: schema}},
		Tables:  []TableState{{TableTombstone: drop, Tombstones: catalog.RangeTombstones{{UpTo: block.Version{HLCTime: 8}}}}},
	}
	if p.OmitRemovals(); p.Newest() != 1 || len(schema.Naming.Retired) != 1 {
		t.Errorf("a removal from time %d is left, or the shared schema has changed", p.Newest())
	}
}
