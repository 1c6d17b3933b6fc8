package scan

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file reads a whole replica as of one log entry, for backups and digests. A backup calls Days to
// get a checksum for each day, and then Rows for the days that it needs. Digest returns one checksum
// for everything, to compare replicas. A run is a sequence of live rows of one block (reader.go).

// Export is a consistent view of a replica's tables and rows at one log index. Later writes are
// not visible. Its memory use does not grow with the number of rows. It is not safe for
// concurrent use.
type Export struct {
	Index   id.Index
	HLCTime hlc.Timestamp     // no row is newer
	Stables []*catalog.Stable // by name
	Tables  []*catalog.Table  // oldest first
	// Versions has the zero version for the timestamps that KEEP hides, so their expiry is a difference.
	Versions  catalog.DayVersions
	Retention catalog.Retention

	r          *Reader
	cluster    id.Cluster
	group      id.Group
	visible    block.Range   // the time range within KEEP
	tableSpans []block.Range // the time range with rows for each of Tables; set by Days
}

// NewExport returns an Export of view, which must cover all tables of a replica. The caller closes
// the Export and the view.
func NewExport(view *store.View, cluster id.Cluster, group id.Group, keep catalog.Retention) (*Export, error) {
	at, err := catalog.ReadApplied(view.Records)
	if err != nil {
		return nil, err
	}
	// Load the tables from the view. Those in memory may have been altered or dropped since.
	tables, err := catalog.Load(view.Records)
	if err != nil {
		return nil, err
	}
	versions, err := catalog.ReadDayVersions(view.Records)
	if err != nil {
		return nil, err
	}
	visible := keep.VisibleRange(at, block.Range{})
	return &Export{
		Index: at.Index, HLCTime: at.HLCTime, Tables: tables.All(), Stables: tables.Stables(),
		Versions: versions.From(visible.From), Retention: keep,
		r: NewReader(view), cluster: cluster, group: group, visible: visible,
	}, nil
}

// Close releases the Export's reader. Only the caller of NewExport calls it.
func (e *Export) Close() { e.r.Close() }

// Rows passes the rows of one day to take, those of each table in timestamp order. Days must have returned
// that day. The batch is valid until take returns.
//
// A table's turn ends after each block that is copied from the store. The tables of a collector often have
// equal timestamps and versions, and the backup's compression removes those only if their blocks are adjacent.
func (e *Export) Rows(ctx context.Context, day int64, take func(*ExportBatch) error) error {
	span := e.Retention.Days(day, day)
	span.From = max(span.From, e.visible.From)
	var turns []exportTurn
	for i, t := range e.Tables {
		if stored := e.tableSpans[i]; stored.To <= span.From || stored.From >= span.To {
			continue
		}
		turns = append(turns, exportTurn{t, span})
	}
	b := &batcher{r: e.r, take: take, enc: block.Encoder{Compact: true}}
	for queue := range slices.Chunk(turns, interleavedTables) {
		for ; len(queue) > 0; queue = queue[1:] {
			turn := queue[0]
			if err := b.takeTurn(ctx, &turn); err != nil {
				return fmt.Errorf("export table %s: %w", turn.table.Name, err)
			}
			if turn.unread.From < turn.unread.To {
				queue = append(queue, turn)
			}
		}
	}
	return nil
}

// Day summarizes the rows of all tables whose timestamps lie in one day.
type Day struct {
	Number int64 // days since 1970-01-01 UTC
	Rows   uint64
	// Digest covers the timestamps, versions and values of the rows (see RowHasher), and the
	// identity, schema and TTL of their tables. It omits the values of tags, so that SET TAG changes no
	// day. It does not depend on how rows are laid out in blocks, so all replicas of a group agree.
	Digest [sha256.Size]byte
}

// Days reads the rows within ranges of whole days, and returns the days that have rows, oldest first.
// It calls throttle with the approximate cost in bytes of each step.
func (e *Export) Days(ctx context.Context, within block.Ranges, throttle func(bytes int) error) ([]Day, error) {
	s := &dayScan{export: e, days: map[int64]*daySum{}}
	e.tableSpans = make([]block.Range, len(e.Tables))
	within = within.Within(e.visible.From, e.visible.To)
	add := func(r RowRun) error {
		s.add(r)
		return throttle(ReadCost(r))
	}
	for i, t := range e.Tables {
		s.begin(t, &e.tableSpans[i])
		if err := e.r.readRanges(ctx, t, within, add); err != nil {
			return nil, fmt.Errorf("export table %s: %w", t.Name, err)
		}
		s.flush()
	}
	days := make([]Day, 0, len(s.days))
	for number, d := range s.days {
		days = append(days, Day{Number: number, Rows: d.rows, Digest: [sha256.Size]byte(d.hash.Sum(nil))})
	}
	slices.SortFunc(days, func(a, b Day) int { return cmp.Compare(a.Number, b.Number) })
	return days, nil
}

// ReadCost returns the approximate cost in bytes of reading a run. It is the run's share of the
// block's size, with a minimum per row for highly compressed rows and a fixed overhead per run
// for single-row blocks.
func ReadCost(r RowRun) int {
	const eachRun, eachRow = 64, 3
	rows := r.Hi - r.Lo
	return eachRun + max(eachRow*rows, r.Cursor.Size*rows/r.Cursor.Rows)
}

// dayScan is the state of one call of Days.
type dayScan struct {
	export *Export
	days   map[int64]*daySum

	// The current table:
	definition []byte       // its encoded IDs, name and schema
	tableSpan  *block.Range // the days in which it has rows, so far
	day        int64        // the day of its latest row
	sum        *RowHasher   // its rows in that day
}

type daySum struct {
	hash hash.Hash
	rows uint64
}

// begin starts the next table.
func (s *dayScan) begin(t *catalog.Table, span *block.Range) {
	b := s.definition[:0]
	for _, n := range []uint64{uint64(s.export.cluster), uint64(s.export.group), uint64(t.ID), uint64(t.Schema().Hash())} {
		b = binary.AppendUvarint(b, n)
	}
	if t.TTL.Days > 0 {
		b = binary.AppendUvarint(b, uint64(t.TTL.Days))
	}
	s.definition, s.tableSpan, s.sum = appendDefinition(b, t, t.Schema(), catalog.ManyColumns), span, NewRowHasher(t.Name, AllVersions)
}

// add splits a run at day boundaries and adds each part to the checksum of its day.
func (s *dayScan) add(r RowRun) {
	times := r.Cursor.Values.Timestamps[:r.Hi]
	for r.Lo < len(times) {
		if s.sum.Rows == 0 || times[r.Lo] >= s.tableSpan.To {
			s.startDay(times[r.Lo])
		}
		n, _ := slices.BinarySearch(times[r.Lo:], s.tableSpan.To)
		r.Hi = r.Lo + max(n, 1) // progress even if tableSpan.To has overflowed
		s.sum.Add(r)
		r.Lo = r.Hi
	}
}

// startDay finishes the current day and starts the one that contains ts.
func (s *dayScan) startDay(ts int64) {
	first := s.sum.Rows == 0
	s.flush()
	s.day = s.export.Retention.DayOf(ts)
	span := s.export.Retention.Days(s.day, s.day)
	if first {
		s.tableSpan.From = span.From
	}
	s.tableSpan.To = span.To
}

// flush adds the current table's rows in the current day to that day's digest.
func (s *dayScan) flush() {
	if s.sum.Rows == 0 {
		return
	}
	d := s.days[s.day]
	if d == nil {
		d = &daySum{hash: sha256.New()}
		s.days[s.day] = d
	}
	d.hash.Write(s.sum.RowSum.Append(binary.AppendVarint(s.definition, s.day)))
	d.rows += s.sum.Rows
	s.sum.RowSum = block.RowSum{}
}

// Digest is a checksum of the tables and rows of a replica. Two replicas of a group with the
// same Applied have the same digest.
type Digest struct {
	Applied id.Index
	Tables  int
	Rows    int64
	Sum     [sha256.Size]byte
}

// Digest hashes the name, columns, tags and row checksum of each table. It sorts e.Tables by name,
// so it must not be called between Days and Rows.
func (e *Export) Digest(ctx context.Context) (sum Digest, _ error) {
	hash := sha256.New()
	slices.SortFunc(e.Tables, func(a, b *catalog.Table) int { return cmp.Compare(a.Name, b.Name) })
	for _, t := range e.Tables {
		rows, err := e.r.Checksum(ctx, t, e.visible)
		if err != nil {
			return sum, fmt.Errorf("checksum of group %d: %w", e.group, err)
		}
		definition := appendDefinition(nil, t, t.Schema(), sql.NarrowColumns)
		if t.Stable != nil {
			definition = catalog.AppendValues(definition, t.TagsIn(t.Schema()))
		}
		hash.Write(unpack.AppendPrefixed(rows.Append(nil), definition))
		sum.Rows += int64(rows.Rows)
	}
	sum.Applied, sum.Tables, sum.Sum = e.Index, len(e.Tables), [sha256.Size]byte(hash.Sum(nil))
	return sum, nil
}

// appendDefinition appends the name and the schema of a table. If it has more than maxListed columns,
// it appends their hash instead, which all children of a super table share.
func appendDefinition(dst []byte, t *catalog.Table, s *catalog.Schema, maxListed int) []byte {
	dst = unpack.AppendPrefixed(dst, t.Name)
	if len(s.All()) > maxListed {
		dst = binary.AppendUvarint(dst, s.ColumnsHash())
	} else {
		dst = catalog.AppendColumns(dst, s.All())
	}
	if t.Stable != nil {
		dst = catalog.AppendColumns(unpack.AppendPrefixed(dst, t.Stable.Name), s.Tags())
	}
	return dst
}
