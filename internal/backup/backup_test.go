package backup

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/sample"
	"github.com/tarbitrator/tarbitrator/vnode/block"
)

var pumps = Stable{
	Name:    "pumps",
	Columns: []col.Column{{Name: "ts", Type: col.TypeTimestamp, Length: 8}, {Name: "flow", Type: col.TypeDouble, Length: 8}},
	Tags:    []col.Column{{Name: "site", Type: col.TypeNChar, Length: 20}, {Name: "n", Type: col.TypeInt, Length: 4}},
}

func testShard(group id.Group) Shard {
	return Shard{
		Database: "plant", Options: "REPLICA 2 VGROUPS 2 KEEP 3650d DURATION 10d PRECISION 'ms'", Group: group, Cluster: 77,
		Index: 1234, HLCTime: 1_700_000_000_000_000_000, Taken: time.Unix(1_700_000_000, 0).UTC(), Version: "0.3.0",
	}
}

// randomTable returns a table with a column of every type and random values, some of them NULL.
func randomTable(name string, rows int, r *rand.Rand) Table {
	t := Table{Name: name, Time: pumps.Columns[0], Rows: &col.Rows{}}
	var columns []col.Column
	for typ := col.TypeBool; typ <= col.TypeGeometry; typ++ {
		if typ.Storage() != col.StoreNone {
			columns = append(columns, col.Column{Name: fmt.Sprint("c ", typ), Type: typ, Length: max(typ.Width(), 20)})
		}
	}
	t.Rows = col.NewRows(columns, rows)
	for i := range rows {
		t.Rows.Timestamps = append(t.Rows.Timestamps, 1_700_000_000_000+int64(i)*1000+r.Int64N(3))
		t.HLCTimes = append(t.HLCTimes, hlc.Timestamp(1_700_000_000_000_000_000+r.Int64N(1e12)))
		t.Origins = append(t.Origins, id.Cluster(1+r.Uint64N(2)*math.MaxUint64/2))
		for c := range t.Rows.Columns {
			v := &t.Rows.Columns[c]
			switch {
			case r.IntN(5) == 0:
				v.AppendNull()
			case v.Type == col.TypeFloat:
				v.AppendValue(col.Value{Type: v.Type, Float: float64(float32(r.IntN(1e5)) / 100)})
			case v.Type.Storage() == col.StoreFloats:
				v.AppendValue(col.Value{Type: v.Type, Float: [...]float64{r.NormFloat64(), 0.1, math.Inf(1), math.Copysign(0, -1)}[r.IntN(1+i%4)]})
			case v.Type.Storage() == col.StoreInts:
				v.AppendValue(col.Value{Type: v.Type, Int: int64(r.Uint64())})
			default:
				v.AppendValue(col.Value{Type: v.Type, Text: strings.Repeat("\xff\x00ab", r.IntN(5))})
			}
		}
	}
	return t
}

// asBlock returns table with its rows in a block.
func asBlock(t testing.TB, table Table) Table {
	t.Helper()
	enc, columns := block.Encoder{Compact: true}, table.Columns()[1:]
	var versions block.RowVersions
	for row, hlcTime := range table.HLCTimes {
		versions.Add(block.Version{HLCTime: hlcTime, Origin: table.Origins[row]})
	}
	b, err := enc.EncodeStandalone(table.Rows, &versions, 0, table.Rows.Len(), columns)
	if err != nil {
		t.Fatal(err)
	}
	table.Rows, table.Block = col.NewRows(columns, 0), Block(b)
	table.HLCTimes, table.Origins = nil, nil
	return table
}

// encodePart returns the part of a vgroup with these tables, followed by one day part per table.
func encodePart(t testing.TB, s Shard, tables ...Table) []byte {
	t.Helper()
	var b bytes.Buffer
	w, err := NewWriter(&b, s)
	if err != nil {
		t.Fatal(err)
	}
	if err := w.Stable(&pumps); err != nil {
		t.Fatal(err)
	}
	var days []Day // one for each table
	for i, empty := range tables {
		days = append(days, Day{Number: int64(i - 1), Rows: uint64(empty.Rows.Len()), Digest: Digest{byte(s.Group), byte(i)}})
		var columns []col.Column
		for _, c := range empty.Rows.Columns {
			columns = append(columns, c.Column)
		}
		empty.Rows = col.NewRows(columns, 0)
		if _, err := w.Table(&empty); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(w.Flush(), w.Flush(), w.EndPart(days...)); err != nil {
		t.Fatal(err)
	}
	for i, rows := range tables {
		rows.Continued = true
		if s.Blocks && rows.Rows.Len() > 1 {
			rows = asBlock(t, rows)
		}
		begun := w.BeginDay(days[i])
		_, err := w.Table(&rows)
		if err := errors.Join(begun, err, w.EndPart()); err != nil {
			t.Fatal(err)
		}
	}
	return b.Bytes()
}

// readAll reads a backup to its end and returns its tables, each with all of its rows.
func readAll(from io.Reader) (r *Reader, tables []Table, hasManifest bool, err error) {
	r = NewReader(from)
	for {
		f, err := r.Next()
		if errors.Is(err, io.EOF) {
			return r, tables, hasManifest, nil
		}
		if err != nil {
			return r, tables, hasManifest, err
		}
		switch f.Kind {
		case KindManifest:
			hasManifest = true
		case KindStable:
			_, err = f.Stable()
		case KindTables, KindBlocks:
			var more []Table
			more, err = f.Tables(&block.Decoder{})
			for _, t := range more {
				if !t.Continued {
					tables = append(tables, t)
					continue
				}
				at := slices.IndexFunc(tables, func(o Table) bool { return o.Name == t.Name })
				if at < 0 {
					return r, tables, hasManifest, fmt.Errorf("rows of %s before its definition", t.Name)
				}
				last := &tables[at]
				last.Rows.Append(t.Rows, 0, t.Rows.Len())
				last.HLCTimes, last.Origins = append(last.HLCTimes, t.HLCTimes...), append(last.Origins, t.Origins...)
			}
		}
		if err != nil {
			return r, tables, hasManifest, err
		}
	}
}

func sampleBackup(t testing.TB) (b []byte, tables []Table) {
	r := rand.New(rand.NewPCG(1, 2))
	child := Table{
		Name: "p1", Stable: "pumps", Tags: pumps.Tags, Values: []col.Value{{Type: col.TypeNChar, Text: "Köln"}, {}}, Time: pumps.Columns[0],
		Rows: col.NewRows(pumps.Columns[1:], 0),
	}
	tables = []Table{randomTable("one", 20, r), child, randomTable("two", 3, r)}
	withBlocks := testShard(2)
	withBlocks.Blocks = true
	b = append(encodePart(t, withBlocks, tables[:2]...), encodePart(t, testShard(3), tables[2])...)
	read := NewReader(bytes.NewReader(b))
	for {
		if _, err := read.Next(); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
	}
	b, err := Manifest{Parts: read.finished, Taken: time.Unix(1_700_000_100, 0).UTC()}.Append(b)
	if err != nil {
		t.Fatal(err)
	}
	return b, tables
}

func checkTablesEqual(t *testing.T, got, want []Table) {
	t.Helper()
	if len(got) != len(want) {
		t.Fatalf("%d tables, want %d", len(got), len(want))
	}
	for i := range got {
		g, w := &got[i], &want[i]
		if g.Name != w.Name || g.Stable != w.Stable || !reflect.DeepEqual(g.Values, w.Values) || g.Rows.Len() != w.Rows.Len() {
			t.Fatalf("table %s of %s with tags %v and %d rows, want %s of %s with %v and %d",
				g.Name, g.Stable, g.Values, g.Rows.Len(), w.Name, w.Stable, w.Values, w.Rows.Len())
		}
		for row := range w.Rows.Len() {
			if g.Rows.Timestamps[row] != w.Rows.Timestamps[row] || g.HLCTimes[row] != w.HLCTimes[row] || g.Origins[row] != w.Origins[row] {
				t.Fatalf("row %d of %s has another time or version", row, g.Name)
			}
			for c := range w.Rows.Columns {
				g, w := g.Rows.Columns[c].Value(row), w.Rows.Columns[c].Value(row)
				if math.Float64bits(g.Float) != math.Float64bits(w.Float) || g.Type != w.Type || g.Int != w.Int || g.Text != w.Text {
					t.Fatalf("row %d, column %d: %v, want %v", row, c, g, w)
				}
			}
		}
	}
}

func TestRoundTrip(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	want := []Table{randomTable("empty", 0, r), randomTable("long", 20_000, r), randomTable("short", 1, r)}
	read, got, _, err := readAll(bytes.NewReader(encodePart(t, testShard(2), want...)))
	if err != nil {
		t.Fatal(err)
	}
	checkTablesEqual(t, got, want)
	shard := testShard(2)
	shard.Blocks = true
	if p := read.Summary(); p.Tables != 3 || p.Rows != 20_001 || !reflect.DeepEqual(p.Shard, shard) {
		t.Errorf("the part is %+v", p)
	}
}

// TestPack checks that tables survive a round trip through a single frame.
func TestPack(t *testing.T) {
	_, want := sampleBackup(t)
	f, err := Pack(want)
	if err != nil {
		t.Fatal(err)
	}
	got, err := f.Tables(&block.Decoder{})
	if err != nil {
		t.Fatal(err)
	}
	checkTablesEqual(t, got, want)
}

// The second vgroup of blocks.backup is older than the first.
func TestRecordedBackups(t *testing.T) {
	_, want := sampleBackup(t)
	for name, tables := range map[string]int{"first": 0, "days": 0, "blocks": 2} {
		b, err := os.ReadFile("testdata/" + name + ".backup")
		if err != nil {
			t.Fatal(err)
		}
		_, got, _, err := readAll(bytes.NewReader(b))
		if !errors.Is(err, ErrOlder) {
			t.Errorf("%s: got %v, want %v", name, err, ErrOlder)
		}
		checkTablesEqual(t, got, want[:tables])
	}
}

// An incremental backup shares the unchanged days of its base, whichever release has written them.
func TestDayOfAnOlderBaseIsRead(t *testing.T) {
	b, err := os.ReadFile("testdata/days.backup")
	if err != nil {
		t.Fatal(err)
	}
	day := append([]byte(magicV2), bytes.Split(b, []byte(magicV2))[2]...)
	if got, err := ReadPart(bytes.NewReader(day), func(Frame, PartSummary) error { return nil }); err != nil || got.Rows != 20 {
		t.Errorf("got %+v, %v, want 20 rows", got, err)
	}
}

// TestIncompleteBackupIsRejected checks that a backup is not accepted as complete if it is
// truncated, or if parts are missing or swapped.
func TestIncompleteBackupIsRejected(t *testing.T) {
	b, _ := sampleBackup(t)
	for _, n := range sample.Of(t, 0, uint64(len(b))) {
		if _, _, hasManifest, err := readAll(bytes.NewReader(b[:n])); hasManifest || err != nil && !errors.Is(err, ErrTruncated) {
			t.Fatalf("the first %d of %d bytes: manifest read: %v, error: %v", n, len(b), hasManifest, err)
		}
	}
	word := []byte(magic[:len(magic)-1]) // without the version
	parts := bytes.Split(b, word)
	for from := 1; from < len(parts); from++ {
		for to := from + 1; to < len(parts); to++ {
			without, swapped := slices.Delete(slices.Clone(parts), from, to), slices.Clone(parts)
			swapped[from], swapped[to] = swapped[to], swapped[from]
			for _, corrupt := range [][][]byte{without, swapped} {
				if _, _, hasManifest, err := readAll(bytes.NewReader(bytes.Join(corrupt, word))); !errors.Is(err, ErrCorrupt) {
					t.Errorf("parts %d to %d missing or swapped: manifest read: %v, error: %v", from, to, hasManifest, err)
				}
			}
		}
	}
}

// TestCorruptionIsDetected checks that a flipped bit in any byte causes an error.
func TestCorruptionIsDetected(t *testing.T) {
	b, _ := sampleBackup(t)
	for _, n := range sample.Of(t, 0, uint64(len(b))) {
		b[n] ^= 4
		if _, _, _, err := readAll(bytes.NewReader(b)); err == nil {
			t.Fatalf("corruption of byte %d was not detected", n)
		}
		b[n] ^= 4
	}
}

// repetitiveBlock returns more rows of a table, in a small block that decodes to 64 KiB. The rows are
// far larger in a KindTables frame.
func repetitiveBlock(t *testing.T) Table {
	table := Table{Name: "t", Continued: true, Time: pumps.Columns[0], Rows: col.NewRows(pumps.Columns[1:], 0)}
	for ts := range int64(block.TargetRows) {
		table.Rows.Timestamps = append(table.Rows.Timestamps, ts<<34)
		table.Rows.Columns[0].Floats = append(table.Rows.Columns[0].Floats, math.Pi)
		table.HLCTimes = append(table.HLCTimes, hlc.Timestamp(ts%2<<62))
		table.Origins = append(table.Origins, id.Cluster(ts%2<<63))
	}
	return asBlock(t, table)
}

// A host reserves memory for the size in the header.
func TestBlocksCannotExceedTheHeader(t *testing.T) {
	table := repetitiveBlock(t)
	understated := table
	understated.Block.DecodedBytes--
	for _, list := range [][]Table{{table, understated}, slices.Repeat([]Table{table}, 100)} {
		f, err := Pack(list)
		if _, got := f.Tables(&block.Decoder{}); err != nil || !errors.Is(got, ErrCorrupt) {
			t.Errorf("%d blocks: got %v, %v", len(list), got, err)
		}
	}
}

func TestWrittenJoinedAndPackedFramesStayDecodable(t *testing.T) {
	var b bytes.Buffer
	w, err := NewWriter(&b, Shard{Blocks: true})
	b.Reset()
	const blocks = 200
	err = errors.Join(err, w.BeginDay(Day{Rows: blocks * block.TargetRows}))
	table := repetitiveBlock(t)
	for range blocks {
		_, tableErr := w.Table(&table)
		err = errors.Join(err, tableErr)
	}
	err = errors.Join(err, w.EndPart())
	decoded := 0
	joiner := NewJoiner(func(f Frame) error {
		if !f.Kind.HasTables() {
			return nil
		}
		tables, err := f.Tables(&block.Decoder{})
		decoded += len(tables)
		packed, packErr := Pack(tables)
		_, unpackErr := packed.Tables(nil)
		return errors.Join(err, packErr, unpackErr)
	})
	_, readErr := ReadPart(&b, func(f Frame, _ PartSummary) error { return joiner.Add(f) })
	if err := errors.Join(err, readErr); err != nil || decoded != blocks {
		t.Errorf("decoded %d of %d blocks: %v", decoded, blocks, err)
	}
}

// FuzzRead checks that the decoders do not panic on arbitrary input, and that a decoded table is
// consistent and can be encoded again.
func FuzzRead(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	b, tables := sampleBackup(f)
	f.Add(b, byte(0))
	packed := asBlock(f, tables[0])
	f.Add(tables[0].append(nil), byte(KindTables))
	f.Add(packed.append(nil), byte(KindBlocks))
	f.Add(pumps.append(nil), byte(KindStable))
	f.Fuzz(func(t *testing.T, b []byte, kind byte) {
		_, _, _, _ = readAll(bytes.NewReader(b))
		_, _ = DecodeFrame(b)
		_, _ = DecodeManifest(b)
		_, _ = DecodeKnown(b)
		_, _ = DecodeUser(b)
		_, _ = ReadPart(bytes.NewReader(b), func(Frame, PartSummary) error { return nil })
		frame := Frame{Kind(kind), b}
		_, _ = frame.Shard()
		_, _ = frame.Manifest()
		_, _ = frame.Stable()
		_, _ = frame.Tables(&block.Decoder{})
		r := tableReader{newPayloadReader(b), &block.Decoder{}, maxDecodedBytes}
		table := r.readTable()
		if r.Err() != nil {
			return
		}
		for row := range table.Rows.Len() {
			for c := range table.Rows.Columns {
				table.Rows.Columns[c].Value(row)
			}
		}
		again := tableReader{payloadReader: newPayloadReader(table.append(nil))}
		if again.readTable(); again.end() != nil {
			t.Fatalf("decoded table does not round-trip: %v", again.Err())
		}
	})
}
