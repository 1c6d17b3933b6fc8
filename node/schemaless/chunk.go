package schemaless

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"iter"
	"math"
	"slices"
	"sync"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/fit"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file buffers points, and converts them to columns. Senders order points by time, but storage
// is fastest with all rows of a table together.
//
// Invariant: the points of a table keep their order, so the last value of a field wins.

// A chunk is stored when its charge reaches a limit between these two. It recycles its slices, so it charges
// their elements, and is admitted at twice its limit for their spare capacity.
const (
	minChunkBytes = 48 << 10
	maxChunkBytes = 6 << 20
)

// valueBytes is the size of a number in a write.
const valueBytes = 8

// A chunk holds the points of a Batch that are not stored yet. It is pooled.
type chunk struct {
	memory    *alloc.Allocator
	points    []point
	values    []uint64 // Field.Bits, or the place of a text within texts: offset<<32 | length
	texts     []byte
	tables    []chunkTable
	byName    []int32               // hash table by name: 1 + an index in tables, or 0 if the slot is free
	layouts   map[string]*layout    // by signature
	sent      []*layout             // the values of layouts
	fitted    []*layout             // made from those in layouts; see fit.go
	subsets   map[subsetKey]*layout // those of fitted that omit rejected fields; see partial.go
	spare     []*layout             // small layouts of earlier chunks, for their memory
	lent      bool                  // a failed write may still be reading the rows of the layouts
	newSeries map[string]*series    // those missing from the Writer's cache, by key

	lastLayout *layout // the last result of layoutOf
	signature  []byte  // scratch of layoutOf
	sorted     []point // scratch of groupByTable
}

type point struct {
	time       int64   // in the precision of the database
	layout     *layout // nil once the point is rejected
	tableIndex int32   // in chunk.tables
	values     int32   // index of its first value in chunk.values
	position   int32   // in the request
	bytes      int32   // its size in a write
	row        int32   // in the rows of its layout; set by nextWrite
	counted    bool    // it was counted as rejected, but may still have fields to store
}

// A chunkTable is a child table with points in a chunk.
type chunkTable struct {
	*series
	tableName // a copy, so that the later steps of a write do not read the series

	local      ingest.Handle // in this host's replica of its vgroup, or zero; see Batch.resolveTables
	superTable string
	fittedTags *fittedTags // nil stands for the exact names and types
	points     int32
	exists     bool // it is assumed to exist, so its tags are not sent
	confirmed  bool // the table was seen as a child of superTable
}

// fittedTags describes the tags of a table as its super table has them.
type fittedTags struct {
	names    []string
	varchars []int // the indexes of those that are VARCHAR
}

// A layout is a list of fields that many points share.
type layout struct {
	signature string // of the fields as they were sent; see layoutOf

	columns []col.Column
	keys    []string   // by column
	offsets []int      // by column: the index of its value among those of a point
	nulls   col.Bitmap // by column
	// sent has the exact names and the types of the request. It is the layout itself, unless that was
	// fitted to a schema.
	sent *layout

	// The state of one call of nextWrite.
	points int
	rows   *col.Rows

	spareRows *col.Rows // from an earlier chunk; nil once it is in use
}

var chunkPool = sync.Pool{New: func() any {
	return &chunk{layouts: map[string]*layout{}, subsets: map[subsetKey]*layout{}, newSeries: map[string]*series{}}
}}

func (c *chunk) reset() {
	clear(c.points)
	clear(c.sorted)
	clear(c.tables)
	c.keepSpareLayouts()
	c.byName = c.byName[:0]
	clear(c.layouts)
	clear(c.subsets)
	clear(c.newSeries)
	c.fitted, c.lastLayout = nil, nil
	c.memory.Release()
	c.points, c.sorted, c.values, c.texts, c.tables = c.points[:0], c.sorted[:0], c.values[:0], c.texts[:0], c.tables[:0]
}

// A sender with a field key for each sensor has as many layouts as points. A chunk therefore reuses
// layouts and their rows, if they are within these limits.
const (
	maxSpareFields    = 8
	maxSparePoints    = 8
	maxSpareTextBytes = 256
)

// keepSpareLayouts replaces c.spare with the small layouts of the chunk.
func (c *chunk) keepSpareLayouts() {
	if len(c.sent) == 0 {
		return
	}
	c.spare = slices.Delete(c.spare, 0, len(c.spare))
	hasLongText := func(v col.Values) bool { return v.Type.Storage() == col.StoreBytes && v.Size() > maxSpareTextBytes }
	for _, l := range c.sent {
		small := l.rows != nil && len(l.columns) <= maxSpareFields && l.points <= maxSparePoints
		if small && !c.lent && !slices.ContainsFunc(l.rows.Columns, hasLongText) {
			c.spare = append(c.spare, l)
		}
	}
	c.sent, c.lent = slices.Delete(c.sent, 0, len(c.sent)), false
}

func (c *chunk) release() {
	c.reset()
	c.memory = nil
	chunkPool.Put(c)
}

// maxPointBytes bounds the keys and texts of one point.
const maxPointBytes = catalog.MaxRowTextBytes

var errPointTooLong = fmt.Errorf("the fields exceed %d KiB", maxPointBytes>>10)

// layoutOf returns the layout of fields. It allocates only for a list that is new in this chunk.
// A list is identified by its signature, which has the length, type, NULL flag and key of each field.
func (c *chunk) layoutOf(fields []Field) (*layout, error) {
	signature, size := c.signature[:0], 0
	for i := range fields {
		f := &fields[i]
		size += len(f.Key) + len(f.Text)
		if size > maxPointBytes {
			return nil, errPointTooLong
		}
		if f.OutOfRange {
			return nil, f.RangeError()
		}

		header := uint32(len(f.Key))<<9 | uint32(f.Type)<<1
		if f.Null {
			header |= 1
		}
		signature = append(binary.LittleEndian.AppendUint32(signature, header), f.Key...)
	}
	c.signature = signature

	if l := c.lastLayout; l != nil && l.signature == string(signature) {
		return l, nil
	}
	l := c.layouts[string(signature)]
	if l == nil {
		owned := alloc.String(c.memory, signature)
		c.memory.Charge(layoutBytes(len(fields)))
		l = c.newLayout(owned, fields)
		l.signature = owned
		c.layouts[owned], c.sent = l, append(c.sent, l)
	}
	c.lastLayout = l
	return l, nil
}

// layoutBytes returns the memory of a layout with n columns.
func layoutBytes(n int) int64 {
	return alloc.Size[layout](1) + alloc.Size[col.Column](n) + alloc.Size[string](n) + alloc.Size[col.Values](n)
}

// newLayout returns a layout with exact names. If a key is repeated, its last value wins, as in InfluxDB.
// The keys are substrings of signature.
func (c *chunk) newLayout(signature string, fields []Field) (l *layout) {
	if n := len(c.spare) - 1; n >= 0 {
		l = c.spare[n]
		c.spare = slices.Delete(c.spare, n, n+1)
		*l = layout{columns: l.columns[:0], keys: l.keys[:0], offsets: l.offsets[:0], spareRows: l.rows}
	} else {
		l = &layout{columns: make([]col.Column, 0, len(fields)), keys: make([]string, 0, len(fields)), offsets: make([]int, 0, len(fields))}
	}
	l.sent = l
	isRepeated := repeatedKeys(fields)
	for i := range fields {
		const headerBytes = 4
		f := &fields[i]
		key := signature[headerBytes:][:len(f.Key)]
		signature = signature[headerBytes+len(key):]
		if isRepeated.Get(i) {
			continue
		}
		if f.Null {
			l.nulls.Set(len(l.columns))
		}
		l.columns = append(l.columns, col.Column{Name: columnName(key), Type: f.Type, Length: f.Type.Width()})
		l.keys = append(l.keys, key)
		l.offsets = append(l.offsets, i)
	}
	return l
}

// repeatedKeys marks the fields whose key appears again later.
func repeatedKeys(fields []Field) (repeated col.Bitmap) {
	if len(fields) <= maxSpareFields { // faster than a map
		for i := range fields {
			if slices.ContainsFunc(fields[i+1:], func(f Field) bool { return bytes.Equal(f.Key, fields[i].Key) }) {
				repeated.Set(i)
			}
		}
		return repeated
	}
	last := make(map[string]int, len(fields))
	for i := range fields {
		if earlier, ok := last[string(fields[i].Key)]; ok {
			repeated.Set(earlier)
		}
		last[string(fields[i].Key)] = i
	}
	return repeated
}

// add appends a point of s. exists says that s is a known series. p must have its time, layout and position.
func (c *chunk) add(s *series, exists bool, p point, fields []Field) {
	if 2*len(c.tables) >= len(c.byName) {
		c.growByName()
	}
	slot := c.slotOf(&s.tableName)
	if *slot == 0 {
		c.tables = append(c.tables, chunkTable{series: s, tableName: s.tableName, superTable: s.exactName, exists: exists})
		*slot = int32(len(c.tables))
		c.memory.Charge(alloc.Size[chunkTable](1))
		if !exists {
			c.memory.Charge(s.bytes())
			c.newSeries[s.key] = s
		}
	}

	p.tableIndex = *slot - 1
	p.values, p.bytes = int32(len(c.values)), int32(valueBytes*(1+len(fields)))
	for i := range fields {
		value := fields[i].Bits
		if text := fields[i].Text; len(text) > 0 {
			value = uint64(len(c.texts))<<32 | uint64(len(text))
			c.texts = append(c.texts, text...)
			p.bytes += int32(len(text))
		}
		c.values = append(c.values, value)
	}

	c.tables[p.tableIndex].points++
	c.points = append(c.points, p)
	c.memory.Charge(2 * (alloc.Size[point](1) + int64(p.bytes))) // groupByTable and nextWrite copy it
}

// slotOf returns the slot of byName that has a table, or else the free slot for it. With hashes that
// are known already, linear probing takes a fraction of the time of a map.
func (c *chunk) slotOf(name *tableName) *int32 {
	for at := name.tableHash; ; at++ {
		slot := &c.byName[at&uint32(len(c.byName)-1)]
		if *slot == 0 {
			return slot
		}
		if other := &c.tables[*slot-1]; other.tableHash == name.tableHash && other.table == name.table {
			return slot
		}
	}
}

// growByName enlarges byName. Its length is a power of two.
func (c *chunk) growByName() {
	const minSlots = 4096 // enough for the default batches of Telegraf and Prometheus
	c.byName = append(c.byName[:0], make([]int32, max(minSlots, 4*len(c.byName)))...)
	for i := range c.tables {
		*c.slotOf(&c.tables[i].tableName) = int32(i + 1)
	}
}

// text returns the text of an element of c.values.
func (c *chunk) text(value uint64) []byte { return c.texts[value>>32:][:uint32(value)] }

// groupByTable returns the points after a stable counting sort by table.
func (c *chunk) groupByTable() []point {
	if len(c.points) == len(c.tables) { // each table has one point
		return c.points
	}
	next := make([]int32, len(c.tables))
	for i := 1; i < len(next); i++ {
		next[i] = next[i-1] + c.tables[i-1].points
	}
	c.sorted = slices.Grow(c.sorted[:0], len(c.points))[:len(c.points)]
	for _, p := range c.points {
		c.sorted[next[p.tableIndex]] = p
		next[p.tableIndex]++
	}
	return c.sorted
}

// nextWrite converts the first n points, which must be grouped by table, and returns their size. It takes as
// many as fit into maxBytes, and at least one. All points with the same layout share their col.Rows.
func (c *chunk) nextWrite(points []point, maxBytes int) (n, bytes int) {
	for _, l := range c.sent {
		l.points, l.rows = 0, nil
	}
	for _, l := range c.fitted {
		l.points, l.rows = 0, nil
	}
	for ; n < len(points); n++ {
		p := &points[n]
		size := int(p.bytes)
		if n == 0 || !p.continues(&points[n-1]) {
			size += c.tables[p.tableIndex].headerBytes()
		}
		if n > 0 && bytes+size > maxBytes {
			break
		}
		bytes += size
		p.row = int32(p.layout.points)
		p.layout.points++
	}
	c.fillRows(points[:n])
	return n, bytes
}

// continues reports whether p has the table and the layout of the point before it.
func (p *point) continues(previous *point) bool {
	return p.tableIndex == previous.tableIndex && p.layout == previous.layout
}

// tableRows yields the points that nextWrite has converted, with one element for each run of points
// that continue one another.
func (c *chunk) tableRows(points []point) iter.Seq[*ingest.TableRows] {
	return func(yield func(*ingest.TableRows) bool) {
		var rows ingest.TableRows
		for rest := points; len(rest) > 0; {
			first, n := &rest[0], 1
			for n < len(rest) && rest[n].continues(first) {
				n++
			}
			c.tables[first.tableIndex].describe(&rows)
			rows.Rows, rows.From, rows.To = first.layout.rows, int(first.row), int(first.row)+n
			if !yield(&rows) {
				return
			}
			rest = rest[n:]
		}
	}
}

// headerBytes estimates the size of the table's names and tags in a write.
func (t *chunkTable) headerBytes() int {
	bytes := len(t.table) + len(t.superTable)
	if !t.exists {
		bytes += 2 * len(t.key)
	}
	return bytes
}

// describe sets the names and tags of an element of a write.
func (t *chunkTable) describe(rows *ingest.TableRows) {
	rows.Table, rows.SuperTable, rows.Handle = t.table, t.superTable, t.local
	rows.TagsOmitted, rows.TagNames, rows.TagValues = t.exists, nil, nil
	if t.exists {
		return
	}
	rows.TagNames, rows.TagValues = t.tags()
	if t.fittedTags != nil {
		rows.TagNames = t.fittedTags.names
		for _, i := range t.fittedTags.varchars {
			rows.TagValues[i].Type = col.TypeVarchar
		}
		return
	}
	for i, key := range rows.TagNames {
		rows.TagNames[i] = columnName(key)
	}
}

// fillRows appends each point to the rows of its layout.
func (c *chunk) fillRows(points []point) {
	for len(points) > 0 {
		n := 1
		for n < len(points) && points[n].layout == points[0].layout {
			n++
		}
		c.appendRows(points[:n])
		points = points[n:]
	}
}

// appendRows appends points of one layout to the rows of that layout.
func (c *chunk) appendRows(points []point) {
	l := points[0].layout
	switch {
	case l.rows != nil:
	case l.spareRows != nil:
		l.rows, l.spareRows = l.spareRows, nil
		l.rows.Init(l.columns)
	default:
		l.rows = col.NewRows(l.columns, l.points)
	}

	for _, p := range points {
		l.rows.Timestamps = append(l.rows.Timestamps, p.time)
	}
	for i := range l.rows.Columns {
		switch to, values := &l.rows.Columns[i], c.values[l.offsets[i]:]; {
		case l.nulls.Get(i):
			to.AppendNulls(len(points))
		case to.Type != l.sent.columns[i].Type:
			for _, p := range points {
				appendConverted(to, values[p.values], l.sent.columns[i].Type)
			}
		case to.Type.Storage() == col.StoreInts:
			for _, p := range points {
				to.Ints = append(to.Ints, int64(values[p.values]))
			}
		case to.Type.Storage() == col.StoreFloats:
			for _, p := range points {
				to.Floats = append(to.Floats, math.Float64frombits(values[p.values]))
			}
		default:
			for _, p := range points {
				to.AppendBytes(c.text(values[p.values]))
			}
		}
	}
}

// appendConverted appends a number that target.fitPoint has found to fit.
func appendConverted(to *col.Values, value uint64, from col.Type) {
	value, _ = fit.Number(value, from, to.Type)
	if to.Type.Integer() {
		to.Ints = append(to.Ints, int64(value))
	} else {
		to.Floats = append(to.Floats, math.Float64frombits(value))
	}
}
