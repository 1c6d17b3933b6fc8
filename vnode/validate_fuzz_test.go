package vnode

import (
	"bytes"
	"compress/flate"
	"io"
	"math"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/node/split/shipper"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// The sources of the input of FuzzValidator.
const (
	fromPipe uint8 = iota
	fromResync
	fromSplit
	fromRestore
	fromOverwrite
	fuzzSources
)

var mixedColumns = []col.Column{
	{Name: "n", Type: col.TypeSmallInt}, {Name: "x", Type: col.TypeFloat}, {Name: "s", Type: col.TypeNChar, Length: 8},
}

// mixedRows returns rows with NULLs, aggregates and a dictionary.
func mixedRows(n int) *col.Rows {
	rows := col.NewRows(mixedColumns, n)
	for i := range n {
		rows.Timestamps = append(rows.Timestamps, testNow.UnixMilli()+int64(i*i))
		rows.Columns[0].AppendValue(col.Value{Type: col.TypeSmallInt, Int: int64(i)})
		rows.Columns[1].AppendValue(col.Value{Type: col.TypeFloat, Float: float64(i) / 4})
		rows.Columns[2].AppendText([]string{"on", "öff"}[i%2])
	}
	rows.Columns[1].Nulls.Set(1)
	return rows
}

// fuzzTarget returns a vgroup that has a super table and a table with rows.
func fuzzTarget(t testing.TB) *site {
	clock := testNow
	s := newSite(t, testCluster, &clock)
	s.run(createPumps, op.CreateTable{Name: "t", Columns: tableColumns(mixedColumns...)}, op.Insert{Tables: []op.TableRows{{Table: "t", Rows: mixedRows(5)}}})
	return s
}

// restoreSeed returns the payload of a frame of a backup. It is not compressed, so that mutations reach the tables.
func restoreSeed(t testing.TB) []byte {
	table := func(name string, rows *col.Rows) backup.Table {
		return backup.Table{Name: name, Time: tableColumns()[0], Rows: rows, HLCTimes: make([]hlc.Timestamp, rows.Len()), Origins: make([]id.Cluster, rows.Len())}
	}
	child := table("p", numbers(1, 1, 1, 2, 2, 2))
	child.Stable, child.Tags, child.Values = "st", createPumps.Tags, ints(1, 2)
	frame, err := backup.Pack([]backup.Table{table("t", mixedRows(20)), table("u", mixedRows(2)), child})
	must(t, err)
	const counts = 2 // bytes before the compressed tables
	payload := bytes.NewBuffer(bytes.Clone(frame.Payload[:counts]))
	stored, err := flate.NewWriter(payload, flate.NoCompression)
	must(t, err)
	_, err = io.Copy(stored, flate.NewReader(bytes.NewReader(frame.Payload[counts:])))
	must(t, err)
	must(t, stored.Close())
	return payload.Bytes()
}

// restoreFrame restores a backup frame in the same way as node/query.
func restoreFrame(s *site, payload []byte, overwrite bool) error {
	tables, err := backup.Frame{Kind: backup.KindTables, Payload: payload}.Tables(nil)
	if err != nil {
		return err
	}
	var in op.Insert
	for _, t := range tables {
		rows := op.TableRows{Table: t.Name, Rows: t.Rows}
		if t.Stable != "" {
			rows.Using = &op.Using{Stable: t.Stable, Tags: t.Values}
			for _, tag := range t.Tags {
				rows.Using.TagNames = append(rows.Using.TagNames, tag.Name)
			}
		} else if _, err := s.Write(s.T.Context(), op.Statement{Op: op.CreateTable{Name: t.Name, Columns: t.Columns(), IfNotExists: true}}); err != nil {
			return err
		}
		in.Tables = append(in.Tables, rows)
	}
	if !overwrite {
		return s.Restore(s.T.Context(), in.Tables)
	}
	_, err = s.Write(s.T.Context(), op.Statement{Op: in})
	return err
}

func (s *site) deliverFrom(source uint8, input []byte) (err error) {
	switch source % fuzzSources {
	case fromPipe:
		_, err = s.Deliver(delta.Delivery{Payload: input})
	case fromResync:
		_, err = s.Deliver(delta.Delivery{Payload: input, ResyncCutoff: math.MaxUint64})
	case fromSplit:
		_, err = shipper.Adopt(s.T.Context(), s, input)
	default:
		err = restoreFrame(s, input, source%fuzzSources == fromOverwrite)
	}
	return err
}

// FuzzValidator checks that any input that the validator accepts can be applied, flushed, compacted
// and read again, within bounded memory.
func FuzzValidator(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	add := func(source uint8, input []byte) {
		must(f, fuzzTarget(f).deliverFrom(source, input)) // a seed that is refused would test nothing
		f.Add(source, input)
	}
	_, _, recorded := firstDelivery(f)
	blocks := [][]byte{blockOf(mixedRows(40), 3), blockOf(mixedRows(1), 3), blockOf(repeated(mixedColumns[0], col.Value{}, 20, 0, 3), 3)}
	for _, source := range []uint8{fromPipe, fromResync} {
		add(source, recorded.Payload)
		add(source, craftedDelivery(tableColumns(mixedColumns...), []string{"t"}, blocks...).Payload)
	}
	add(fromSplit, craftedSplitRequest(fuzzTarget(f).Vnode, blocks...))
	add(fromRestore, restoreSeed(f))
	add(fromOverwrite, restoreSeed(f))

	f.Fuzz(func(t *testing.T, source uint8, input []byte) {
		s := fuzzTarget(t)
		defer func() { s.Abandon() }()
		prepared := len(s.Log.Entries)
		total := allocated(func() {
			if err := s.deliverFrom(source, input); int(s.Applied()) != len(s.Log.Entries) {
				t.Fatalf("an entry is in the log and cannot be applied: %v", err)
			} else if len(s.Log.Entries) == prepared {
				return
			}
			want := mustDigest(t, s.Vnode)
			flushAndCompact(t, s.Vnode)
			if s.Restart(); mustDigest(t, s.Vnode) != want {
				t.Error("a flush and a restart have changed the rows")
			}
		})
		// This counts garbage too. A byte of a restore frame becomes at most 50 bytes of tables.
		if limit := uint64(16*op.MaxDecodedBytes + 1000*len(input)); total > limit {
			t.Errorf("allocated %d MiB for %d bytes, want at most %d MiB", total>>20, len(input), limit>>20)
		}
	})
}
