package vnode

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// insertLog writes log entries with inserts that mix all kinds of tables and blocks. It encodes them itself, so they do
// not depend on the choices of a leader, and may refer to tables that are gone.
type insertLog struct {
	rollupSource
	random *rand.Rand
	ids    map[string]catalog.ObjectID // as last seen
}

const insertLogTables = 40

// appendTable appends a table with up to three blocks, most of which have one row.
func (l *insertLog) appendTable(body []byte, name string) []byte {
	in := op.InsertTable{ID: l.ids[name], Blocks: 1 + l.random.IntN(5)/2}
	if in.ID == 0 || l.random.IntN(10) == 0 {
		in = op.InsertTable{Name: name, Stable: "st", StableID: l.Stable("st").ID, Tags: ints(1, 2), Blocks: in.Blocks}
		switch l.random.IntN(40) {
		case 0:
			in.StableID++
		case 1:
			in.Name = "st"
		case 2:
			in.Name, in.Stable = "orphan", "missing"
		}
	}
	if l.random.IntN(20) == 0 {
		in.Foreign = true
		in.Version = block.Version{HLCTime: l.AppliedHLCTime() + 100, Origin: testCluster + 1}
	}
	body = op.AppendInsertTable(body, &in)

	ts := float64(l.random.IntN(300) * 1000) // so many seconds that the marks of the rollup are merged
	for range in.Blocks {
		var triples []float64
		for range 1 + l.random.IntN(8)/7 {
			ts += float64(1 + l.random.IntN(3000))
			triples = append(triples, ts, float64(l.random.IntN(100)), 1)
		}
		rows := numbers(triples...)
		body = unpack.AppendPrefixed(body, new(block.Encoder).Append(nil, rows, 0, rows.Len(), 1, nil))
	}
	return body
}

// insert applies an entry with one insert, and returns its outcome.
func (l *insertLog) insert(seq int) apply.Outcome {
	tables := l.random.Perm(insertLogTables)[:1+l.random.IntN(20)]
	body := binary.AppendUvarint(nil, uint64(len(tables)))
	for _, n := range tables {
		body = l.appendTable(body, fmt.Sprint("t", n))
	}

	entry := op.AppendEntryHeader(nil, op.EntryHeader{First: l.AppliedHLCTime() + 1, Origin: testCluster, Count: 1, TracksDays: true})
	entry = op.AppendStatement(entry, op.KindInsert, op.StatementID{Boot: 1, Seq: uint64(seq)}, body)
	result, err := l.site.Log.Propose(l.Context(), testGroup, entry)
	l.must(err)
	return result.([]apply.Outcome)[0]
}

// Replicas of two releases apply one log, so Apply must keep its results: the faults, the IDs of new tables, the marks
// of rollups, all other records, and the rows. Release 0.8.0 has recorded them. A difference needs a feature level.
func TestInsertsHaveTheResultsOfEarlierReleases(t *testing.T) {
	l := insertLog{newRollupSource(t, false), rand.New(rand.NewPCG(1, 2)), map[string]catalog.ObjectID{}}
	var results []byte
	for round := 1; round <= 80; round++ {
		out, records := l.insert(round), sha256.New()
		l.must(l.current.Load().Records().Walk(nil, func(key, value []byte) error {
			_, err := fmt.Fprintf(records, "%x %x\n", key, value)
			return err
		}))
		rows := sha256.Sum256([]byte(l.Text()))
		results = fmt.Appendf(results, "fault %d, %d rows; records %.6x, tables %.6x\n", out.Fault, out.Result.Rows, records.Sum(nil), rows)

		for n := range insertLogTables {
			name := fmt.Sprint("t", n)
			if table := l.Table(name); table != nil {
				l.ids[name] = table.ID
			} else if l.random.IntN(3) == 0 {
				delete(l.ids, name)
			}
		}
		switch name := fmt.Sprint("t", l.random.IntN(insertLogTables)); {
		case round == 60: // the later blocks have an older schema
			l.run(addColumn("st", true, intColumn("added")))
		case round%10 == 0:
			flushAndCompact(t, l.Vnode)
		case round%3 == 0:
			l.step(op.RollupStep{Action: op.RollupBegin}, nil)
		case round%3 == 1 && l.Table(name) != nil:
			l.run(op.Trash{Name: name})
		case l.Table(name) != nil:
			l.run(op.SetTags{Table: name, Names: []string{"x"}, Tags: ints(int64(round))})
		}
	}
	golden.CheckFormat(t, "insert_results.golden", results)
}
