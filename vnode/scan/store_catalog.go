package scan

import (
	"cmp"
	"fmt"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// The store treats blocks as opaque bytes, so a flush or compaction cannot determine which rows are still
// needed. This file answers that from the table definitions and tombstones in the store's records.
// It estimates garbage (rows that were deleted or whose table was purged), and rewrites a series, the
// rows of one table, without it. Each flush or compaction owns its storeCatalog.

// storeCatalog implements store.Catalog. It reads the given records and not the in-memory catalog,
// which may be ahead of the state that a restart would recover.
type storeCatalog struct {
	Packer   // provides pack, and b.MaxSpan, the width of a time window
	records  store.Records
	retained block.Range                          // rows outside this range have expired
	expired  catalog.RangeTombstones              // hide rows that had expired before KEEP was extended
	owners   catalog.SeriesOwners                 // finds the table of a series
	stables  map[catalog.ObjectID]*catalog.Schema // cache of super table schemas

	hasDeletions bool // some series has range tombstones or holds

	// The current series:
	series     store.Series
	schema     *catalog.Schema // nil if the table was purged
	tombstones catalog.RangeTombstones
}

// NewStoreCatalog returns the store.Catalog for a flush or compaction of the given records.
func NewStoreCatalog(c catalog.Retention, records store.Records) (store.Catalog, error) {
	return newStoreCatalog(c, records)
}

func newStoreCatalog(c catalog.Retention, records store.Records) (*storeCatalog, error) {
	at, err := catalog.ReadApplied(records)
	if err != nil {
		return nil, err
	}
	s := &storeCatalog{
		records:  records,
		retained: at.StoredRange(),
		expired:  at.Expiry.Tombstones,
		stables:  map[catalog.ObjectID]*catalog.Schema{},
	}
	s.b.MaxSpan, s.b.enc.Compact = c.Window(at), true
	s.owners, err = catalog.ReadSeriesOwners(records)
	s.hasDeletions = catalog.HasTombstones(records)
	return s, err
}

// Retention implements store.Catalog.
func (s *storeCatalog) Retention() (oldest, window int64) { return s.retained.From, s.b.MaxSpan }

// setSeries sets the current series, and loads its schema and range tombstones.
func (s *storeCatalog) setSeries(of store.Series) (err error) {
	if of != s.series {
		if s.schema, err = s.schemaOf(s.owners.Table(of)); err != nil {
			return fmt.Errorf("read table %d: %w", of, err)
		}
		var deleted catalog.RangeTombstones
		if s.hasDeletions {
			deleted = catalog.HoldsOf(s.records, of).Final
		}
		s.series, s.tombstones = of, deleted.Union(s.expired.ForSeries(of))
	}
	return nil
}

// schemaOf returns the schema of an object that is live or in the trash, or nil if it was purged.
func (s *storeCatalog) schemaOf(of catalog.ObjectID) (*catalog.Schema, error) {
	record := s.records.Get(catalog.ObjectKey(catalog.KeyObject, of))
	if record == nil {
		return nil, nil
	}
	o, err := catalog.PeekObject(record)
	if err != nil || o.Kind != catalog.ObjectChild {
		return o.Schema, err
	}
	if s.stables[o.Stable] == nil {
		s.stables[o.Stable], err = s.schemaOf(o.Stable)
	}
	return s.stables[o.Stable], err
}

// Garbage implements store.Catalog.
func (s *storeCatalog) Garbage(b *store.Block, after id.Index) (bytes int, err error) {
	if err := s.setSeries(b.Series); err != nil || s.schema == nil {
		return b.Size, err
	}
	for _, e := range s.tombstones.Overlapping(b.First, b.Last) {
		if e.Index > after && e.UpTo.HLCTime >= b.MinHLCTime {
			bytes += b.BytesIn(e.Range)
		}
	}
	return bytes, nil
}

// Pack implements store.Catalog.
func (s *storeCatalog) Pack(r *store.Reader, of store.Series, emit func(*store.Block) error) error {
	if err := s.setSeries(of); err != nil || s.schema == nil {
		return err
	}
	return s.pack(seriesIterator{source: r, series: of, tombstones: s.tombstones}, s.schema, s.retained, emit)
}

// PackSince implements store.Catalog. No value is newer than its row, so it selects rows by their version.
func (s *storeCatalog) PackSince(r *store.Reader, of store.Series, oldest hlc.Timestamp, emit func(*store.Block) error) error {
	if err := s.setSeries(of); err != nil || s.schema == nil {
		return err
	}
	s.r.SelectAllColumns(s.schema)
	s.b.Begin(of, s.schema, emit)
	err := s.r.readSeries(seriesIterator{source: r, series: of}, block.Range{}.OrAllTime(), func(x RowRun) error {
		if err := s.r.decode(x.Cursor); err != nil {
			return err
		}
		return s.b.AddIf(x, func(row int) bool { return x.Cursor.Version(row).HLCTime >= oldest })
	})
	if err != nil {
		return err
	}
	return s.b.Flush()
}

// RaiseTimes implements store.Catalog.
func (s *storeCatalog) RaiseTimes(r *store.Reader, of store.Series, newest map[uint16]int64, step func() error) (exists bool, err error) {
	if err := s.setSeries(of); err != nil || s.schema == nil {
		return false, err
	}
	s.r.SelectAllColumns(s.schema)
	r.Begin(of, store.AllTime)
	for {
		b, err := r.Next()
		if err != nil || b == nil {
			return true, err
		}
		err = s.r.columnsWithValues(r, b, func(id uint16) {
			if bound, ok := newest[id]; !ok || bound < b.Last {
				newest[id] = b.Last
			}
		})
		if err := cmp.Or(err, step()); err != nil {
			return true, err
		}
	}
}

// Deleted reports for each range whether a compaction of records would discard all its values. The
// records must include the creation of each series, because an unknown one counts as purged.
func Deleted(c catalog.Retention, records store.Records, ranges []store.DamagedRange) ([]bool, error) {
	s, err := newStoreCatalog(c, records)
	if err != nil {
		return nil, err
	}
	deleted := make([]bool, len(ranges))
	for i, r := range ranges {
		if err := s.setSeries(r.Series); err != nil {
			return nil, err
		}
		purged := s.schema == nil
		expired := r.To <= s.retained.From
		deleted[i] = purged || expired || len(s.tombstones.AppendUncovered(nil, r)) == 0
	}
	return deleted, nil
}
