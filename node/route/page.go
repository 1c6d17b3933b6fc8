package route

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/timezone"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file defines the messages of a query. The coordinator sends a fragment of the query as SQL
// text, and the leader of a vgroup answers with one page of its result.

// MethodPage is the RPC method that carries a PageRequest and returns a Page.
const MethodPage = "query.page"

// The first byte of an encoded message.
const (
	pageVersion1 = 1 // a Page without a horizon
	pageVersion2 = 2
)

// The first byte of the extension with which a request may end.
const (
	withSampling = 1
	withTagHint  = 2
	withMerged   = 3
	withRules    = 4 // may precede one of the others
)

// Limits of a PageRequest.
const (
	MaxPageBytes     = 4 << 20
	MaxSlices        = 8
	maxFragmentBytes = 8 << 20
	maxKeyBytes      = 8 << 20
)

// Position is the place at which a page starts. Only leaders interpret it.
type Position struct {
	Key   string // the encoded partition key, if tables are merged by time
	Table string
	Time  int64 // a timestamp, or its bitwise complement in a descending scan
	Span  int64 // the length of time that probably fills the page; zero if unknown

	Tables TableSet
}

// TableSet lets every page of a scan read the same tables with the same tags.
type TableSet struct {
	Horizon uint64 // the first log position whose new tables and tag values the scan ignores
	Digest  uint64 // of the tables on which the position depends
}

// The flags of an encoded position.
const (
	hasPosition = 1 << iota
	hasTableSet
)

// Groups says which groups a fragment with aggregates returns. Other fragments ignore it.
type Groups uint8

const (
	// GroupsOfRows returns the groups that have a matching row.
	GroupsOfRows Groups = iota + 1
	// GroupsOfTables also returns the group of each selected table without matching rows. It applies to
	// a fragment without windows whose keys are constant within a table.
	GroupsOfTables
)

// PageRequest asks for one page of a fragment.
type PageRequest struct {
	Fragment *sql.Select // reads one table; its name includes the database
	Groups   Groups
	// Time, User and Database are those of the session, for functions such as NOW() and DATABASE().
	Time           sql.TimeContext
	User, Database string
	Rules          timezone.Rules // of Time.Zone; see Router.ZoneRules
	// Schema, unless it is zero, is the Schema.Fingerprint that the table must have.
	Schema uint64
	// Horizon, unless it is zero, is the TableSet.Horizon of a first page. Otherwise the leader chooses it.
	Horizon uint64
	// Sampling, if set, replaces the rows of the fragment.
	Sampling *Sampling
	TagHint  *TagHint // may be nil; it excludes Sampling
	// Merged, if set, is the schema with which to compile the fragment. It excludes Sampling and TagHint.
	Merged *Schema

	After    *Position     // nil for the first page
	Bytes    int           // the approximate size of the page
	Duration time.Duration // after this time, the leader returns what it has
	// If Slices exceeds 1, the tables are divided into that many sets, and only set Slice is read.
	Slice, Slices int
}

// Page is a part of the result of a fragment. It may have no rows even if further pages follow.
type Page struct {
	Columns  []col.Values
	Rows     int
	Next     *Position // nil for the last page
	RowsRead int64     // the stored rows that were evaluated
	Horizon  uint64    // see TableSet; zero for a system table
}

// Encode returns the wire format of r. Sizes are in bytes, and other numbers
// are uvarints.
//
//	request  = version:1 fragment zone user database now:8 schema bytes duration slice slices position groups horizon
//	           [4 rules] [1 sampling | 2 tagHint | 3 merged]
//	position = 0 | 1 key table time:8 span:8
func (r *PageRequest) Encode() []byte {
	b := []byte{pageVersion2}
	for _, text := range []string{r.Fragment.String(), r.Time.Zone.String(), r.User, r.Database} {
		b = unpack.AppendPrefixed(b, text)
	}
	b = binary.LittleEndian.AppendUint64(b, uint64(r.Time.Now.UnixNano()))
	for _, n := range []uint64{r.Schema, uint64(r.Bytes), uint64(r.Duration), uint64(r.Slice), uint64(r.Slices)} {
		b = binary.AppendUvarint(b, n)
	}
	b = appendPosition(b, r.After)
	b = binary.AppendUvarint(b, uint64(r.Groups))
	b = binary.AppendUvarint(b, r.Horizon)
	if len(r.Rules) > 0 {
		b = unpack.AppendPrefixed(append(b, withRules), r.Rules)
	}
	switch {
	case r.Sampling != nil:
		return appendSampling(append(b, withSampling), r.Sampling)
	case r.TagHint != nil:
		return appendTagHint(append(b, withTagHint), r.TagHint)
	case r.Merged != nil:
		return appendMerged(append(b, withMerged), r.Merged)
	}
	return b
}

// appendMerged appends a merged schema. Its columns and tags are encoded like a page without rows.
//
//	merged = super:1 columns tags
func appendMerged(b []byte, s *Schema) []byte {
	b = append(b, Flag(s.Super, 1))
	b = appendColumns(b, NewPart(s.Columns...).Columns, 0)
	return appendColumns(b, NewPart(s.Tags...).Columns, 0)
}

func (r *Reader) merged() *Schema {
	super := r.Flags(1) != 0
	columns, _ := r.columns()
	tags, _ := r.columns()
	if len(columns) == 0 || columns[0].Type != col.TypeTimestamp {
		r.Reject("merged schema")
	}
	return &Schema{Columns: Declarations(columns), Tags: Declarations(tags), Super: super, Merged: true}
}

// PageRequestUser returns the User of an encoded PageRequest, which pays for decoding it. It returns ""
// if b is malformed.
func PageRequestUser(b []byte) string {
	r := unpack.From(b)
	r.Byte()             // the version
	r.Bytes(r.Uvarint()) // the fragment
	r.Bytes(r.Uvarint()) // the zone
	return string(r.Bytes(min(r.Uvarint(), MaxNameBytes)))
}

// pageVersionOf returns the version with which to read b.
func pageVersionOf(b []byte) byte {
	if len(b) > 0 && b[0] == pageVersion1 {
		return pageVersion1
	}
	return pageVersion2
}

// DecodePageRequest decodes the output of PageRequest.Encode, and parses the fragment.
func DecodePageRequest(b []byte) (_ *PageRequest, err error) {
	r := NewReader(b, pageVersion2)
	fragment, zone := r.Text(maxFragmentBytes), r.Text(MaxNameBytes)
	q := &PageRequest{User: r.Text(MaxNameBytes), Database: r.Text(MaxNameBytes)}
	q.Time.Now = time.Unix(0, int64(r.Uint64()))
	q.Schema, q.Bytes, q.Duration = r.UpTo(math.MaxUint64), int(r.UpTo(MaxPageBytes)), time.Duration(r.UpTo(math.MaxInt64))
	q.Slice, q.Slices, q.After = int(r.UpTo(MaxSlices)), int(r.UpTo(MaxSlices)), r.optionalPosition()
	q.Groups = Groups(r.UpTo(uint64(GroupsOfTables)))
	q.Horizon = r.UpTo(math.MaxUint64)
	if bytes.HasPrefix(r.Rest(), []byte{withRules}) {
		r.Byte()
		q.Rules = timezone.Rules(r.Text(timezone.MaxRulesBytes))
	}
	r.optionalExtension(q)
	if err := r.Finish(); err != nil {
		return nil, err
	}
	if q.Time.Zone, err = timezone.LoadWith(zone, q.Rules); err != nil {
		return nil, fmt.Errorf("time zone of a forwarded query: %w", err)
	}
	if q.Fragment, err = sql.ParseFragment(fragment); err != nil {
		return nil, err
	}
	if q.Fragment.From == nil {
		return nil, fmt.Errorf("%w: a fragment without FROM", ErrBadResponse)
	}
	return q, nil
}

func (r *Reader) optionalExtension(q *PageRequest) {
	if len(r.Rest()) == 0 {
		return
	}
	switch r.Byte() {
	case withSampling:
		q.Sampling = r.sampling()
	case withTagHint:
		q.TagHint = r.tagHint()
	case withMerged:
		q.Merged = r.merged()
	default:
		r.Reject("extension")
	}
}

// Encode returns the wire format of p. Its columns are encoded like those of a Part. A page without
// a horizon has version 1, which ends after the columns.
//
//	page = version:1 position rowsRead:uvarint rows:uvarint columns:uvarint column* horizon:uvarint
func (p *Page) Encode() []byte {
	b := make([]byte, 0, 64+(&Part{Columns: p.Columns}).Bytes())
	b = appendPosition(append(b, pageVersion1), p.Next)
	b = binary.AppendUvarint(b, uint64(p.RowsRead))
	b = appendColumns(b, p.Columns, p.Rows)
	if p.Horizon == 0 {
		return b
	}
	b[0] = pageVersion2
	return binary.AppendUvarint(b, p.Horizon)
}

// DecodePage decodes the output of Page.Encode. Its errors wrap ErrBadResponse.
func DecodePage(b []byte) (*Page, error) {
	version := pageVersionOf(b)
	r := NewReader(b, version)
	p := &Page{Next: r.optionalPosition(), RowsRead: int64(r.UpTo(math.MaxInt64))}
	p.Columns, p.Rows = r.columns()
	if version == pageVersion2 {
		p.Horizon = r.UpTo(math.MaxUint64)
	}
	return p, r.Finish()
}

// appendPosition appends p, which may be nil. With hasTableSet, it ends in horizon:8 digest:8.
func appendPosition(b []byte, p *Position) []byte {
	if p == nil {
		return append(b, 0)
	}
	withTables := p.Tables != TableSet{}
	b = append(b, hasPosition|Flag(withTables, hasTableSet))
	b = unpack.AppendPrefixed(unpack.AppendPrefixed(b, p.Key), p.Table)
	b = binary.LittleEndian.AppendUint64(b, uint64(p.Time))
	b = binary.LittleEndian.AppendUint64(b, uint64(p.Span))
	if withTables {
		b = binary.LittleEndian.AppendUint64(b, p.Tables.Horizon)
		b = binary.LittleEndian.AppendUint64(b, p.Tables.Digest)
	}
	return b
}

func (r *Reader) optionalPosition() *Position {
	flags := r.Flags(hasPosition | hasTableSet)
	if flags == 0 {
		return nil
	}
	p := &Position{Key: r.Text(maxKeyBytes), Table: r.Text(MaxNameBytes), Time: int64(r.Uint64()), Span: int64(r.Uint64())}
	if flags&hasTableSet != 0 {
		p.Tables = TableSet{Horizon: r.Uint64(), Digest: r.Uint64()}
	}
	return p
}
