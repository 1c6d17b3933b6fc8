package vnode

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// The limits of a statement.
const (
	// MaxStatementBytes bounds one encoded statement: the longest SQL text is
	// 1 MiB and a block is never larger than the text that it came from, except
	// for a few bytes a table.
	MaxStatementBytes = 2 << 20
	// MaxColumns bounds the columns of a table, the timestamp among them.
	MaxColumns = 4096
	// MaxTags bounds the tags of a super table.
	MaxTags = 128
	// MaxNameBytes bounds every name.
	MaxNameBytes = 192
	// maxTagBytes bounds the values of all tags of one table.
	maxTagBytes = 16 << 10
)

// StatementID names one statement of one gateway: a host's boot and a count
// since then. A statement that is proposed twice under the same id within
// DedupFor takes effect once (R46). Zero is no id.
type StatementID struct {
	Boot uint64
	Seq  uint64
}

// IsZero reports whether the statement has no id.
func (i StatementID) IsZero() bool { return i == StatementID{} }

// Statement is one thing to do, whole or not at all.
type Statement struct {
	ID StatementID
	Op Op
}

// Op is what a statement does: one of the types below.
type Op interface{ kind() opKind }

type (
	// CreateStable creates a super table. Columns starts with the timestamp.
	CreateStable struct {
		Name        string
		Columns     []sql.Column
		Tags        []sql.Column
		IfNotExists bool
		Numbered
	}

	// CreateTable creates a plain table. Columns starts with the timestamp.
	CreateTable struct {
		Name        string
		Columns     []sql.Column
		IfNotExists bool
	}

	// CreateChild creates a table that takes its columns from a super table.
	CreateChild struct {
		Name        string
		Using       Using
		IfNotExists bool
		// Shape is that of the super table which the tags were read for; zero: any.
		Shape Shape

		under objectID // the super table, once it has been found
	}

	// Trash drops a table, or a super table with its children. Undrop can bring it back
	// until it is purged. With a zero Grace it is purged at once.
	Trash struct {
		Name     string
		Stable   bool
		IfExists bool
		Grace
		Numbered
	}

	// Undrop brings back from the trash what was dropped under a name at a time. It fails with
	// ErrNameTaken if the name is in use. A child whose name is in use stays in the trash.
	Undrop struct {
		Name    string
		Dropped int64 // as in Grace
		Numbered
	}

	// Purge removes it from the trash for good.
	Purge Undrop

	// SetTags changes tags of a child table.
	SetTags struct {
		Table string
		Names []string
		Tags  []sql.Value
	}

	// Insert stores rows. In a row of an equal timestamp it replaces the columns that it names.
	Insert struct{ Tables []TableRows }
)

// Using names a super table and the tags of a child table. Without TagNames the
// tags stand in the order of the super table; tags that are not named are NULL.
type Using struct {
	Stable   string
	TagNames []string
	Tags     []sql.Value
}

// TableRows is the rows for one table. Rows may come in any order and in any
// subset of the table's columns, which are found by name; of rows with equal
// timestamps the last one counts. With Using a table that does not exist is
// created, and one that exists must belong to that super table.
type TableRows struct {
	Table string
	Using *Using
	Rows  *sql.Rows
	// From and To say which of Rows are this table's, where several share them. To zero: all.
	From, To int
	// Shape is what Rows and the tags were laid out by. If the table has another
	// one the statement is refused with ErrSchemaChanged.
	Shape Shape
	// Stamp and Origin are the version of the rows. Restore sets them to a version that it
	// has reserved. Zero means the version of the statement.
	Stamp  hlc.Stamp
	Origin id.Cluster

	skipNulls bool // a NULL leaves its cell unchanged
}

// Span is which of its Rows are the table's: [from, to).
func (t *TableRows) Span() (from, to int) {
	if t.To == 0 {
		return 0, t.Rows.Len()
	}
	return t.From, t.To
}

// Result is what a statement that was carried out has done.
type Result struct {
	Rows    int64 // rows stored
	Existed bool  // IF NOT EXISTS or IF EXISTS left things as they were
}

// opKind is the number of an Op in the log.
type opKind uint8

const (
	opInsert       opKind = 1
	opCreateStable opKind = 2
	opCreateTable  opKind = 3
	opCreateChild  opKind = 4
	opSetTags      opKind = 9
	opTrash        opKind = 11
	opUndrop       opKind = 12
	opPurge        opKind = 13
	// Those of a split, which are no Op.
	opSeal          opKind = 14
	opAdoptTables   opKind = 15
	opAdoptRows     opKind = 16
	opAdoptErasures opKind = 20
	opAlter         opKind = 17
	opDelete        opKind = 18
	opAlignStable   opKind = 35
)

func (CreateStable) kind() opKind { return opCreateStable }
func (CreateTable) kind() opKind  { return opCreateTable }
func (CreateChild) kind() opKind  { return opCreateChild }
func (SetTags) kind() opKind      { return opSetTags }
func (Insert) kind() opKind       { return opInsert }
func (Trash) kind() opKind        { return opTrash }
func (Undrop) kind() opKind       { return opUndrop }
func (Purge) kind() opKind        { return opPurge }

// A barrier is a statement that must be alone in its log entry. Barriers are the
// statements about the trash, splits and pipes, and those that cannot know in
// advance how many object ids they will allocate.

// barrier reports whether statements of this kind are barriers.
func (k opKind) barrier() bool {
	return k == opTrash || k == opUndrop || k == opPurge || k == opSeal || k == opAdoptTables ||
		k == opDated || k == opSetPipes || k == opHold || k == opUniteTables || k == opNewSeries
}

// isBarrier reports whether an encoded statement is one.
func isBarrier(statement []byte) bool {
	return len(statement) > 0 && opKind(statement[0]&^hasID).barrier()
}

// A log entry is a batch of statements that the leader has stamped:
// docs/format/log-entry.md describes the bytes.
//
//	byte     version | hasSkips
//	[uint64  checksum of the entries that the leader has skipped]
//	uint64   stamp of the first statement; statement i has this plus i
//	uint64   origin: the cluster that the statements were first written in
//	uvarint  dedupFrom: ids in entries from this index on are known (R46)
//	uvarint  statements, and for each of them:
//	         byte kind | hasID, [uint64 boot, uvarint sequence], bytes body
const (
	entryVersion = 3
	hasSkips     = 0x80
	hasID        = 0x80
)

// entryHead is what an entry says about all its statements.
type entryHead struct {
	first     hlc.Stamp
	origin    id.Cluster
	dedupFrom id.Index
	count     int
	skips     uint64 // see skip.go
}

// The bounds of one entry.
const (
	maxEntryBytes      = 512 << 10 // an entry takes no further statement above it
	maxEntryStatements = 1<<16 - 1
	entryHeadBytes     = 1 + 3*8 + 2*binary.MaxVarintLen64
)

func appendEntryHead(dst []byte, h entryHead) []byte {
	if h.skips == 0 {
		dst = append(dst, entryVersion)
	} else {
		dst = binary.BigEndian.AppendUint64(append(dst, entryVersion|hasSkips), h.skips)
	}
	dst = binary.BigEndian.AppendUint64(dst, uint64(h.first))
	dst = binary.BigEndian.AppendUint64(dst, uint64(h.origin))
	dst = binary.AppendUvarint(dst, uint64(h.dedupFrom))
	return binary.AppendUvarint(dst, uint64(h.count))
}

// entryHead reads the head of an entry; d then stands before its statements.
func (d *decoder) entryHead() entryHead {
	var skips uint64
	if v := d.byte(); v == entryVersion|hasSkips {
		skips = d.uint64()
	} else if d.err() == nil {
		d.stop(checkVersion("entry", v, entryVersion))
	}
	h := entryHead{skips: skips, first: hlc.Stamp(d.uint64()), origin: id.Cluster(d.uint64()), dedupFrom: id.Index(d.uvarint())}
	h.count = d.count(2)
	if d.err() == nil && (h.count == 0 || h.count > maxEntryStatements || h.first > math.MaxUint64-maxEntryStatements) {
		d.fail("entry without statements, or with too many")
	}
	return h
}

// statement reads one statement of an entry, its body not yet taken apart.
func (d *decoder) statement() (kind opKind, who StatementID, body []byte) {
	flags := d.byte()
	if flags&hasID != 0 {
		who = StatementID{Boot: d.uint64(), Seq: d.uvarint()}
	}
	return opKind(flags &^ hasID), who, d.bytes()
}

// appendStatement appends a statement around its body.
func appendStatement(dst []byte, kind opKind, who StatementID, body []byte) []byte {
	if who.IsZero() {
		dst = append(dst, byte(kind))
	} else {
		dst = append(dst, byte(kind)|hasID)
		dst = binary.BigEndian.AppendUint64(dst, who.Boot)
		dst = binary.AppendUvarint(dst, who.Seq)
	}
	return appendBytes(dst, body)
}

// The two ways in which an insert names a table, and whether its rows carry a
// stamp of their own.
const (
	refID      = 0x00
	refUsing   = 0x01
	refForeign = 0x10
)

// insertTable is the part of an insert that is about one table.
type insertTable struct {
	id      objectID // zero: by name, to be created if it does not exist
	name    string
	stable  string
	under   objectID // the id of stable, whose columns the blocks have
	tags    []sql.Value
	own     version // zero: that of the statement
	foreign bool
	blocks  int // how many follow
}

func appendInsertTable(dst []byte, t *insertTable) []byte {
	ref := byte(refID)
	if t.id == 0 {
		ref = refUsing
	}
	if t.foreign {
		ref |= refForeign
	}
	dst = append(dst, ref)
	if t.id != 0 {
		dst = binary.AppendUvarint(dst, uint64(t.id))
	} else {
		dst = appendBytes(dst, t.name)
		dst = appendBytes(dst, t.stable)
		dst = binary.AppendUvarint(dst, uint64(t.under))
		dst = appendValues(dst, t.tags)
	}
	if t.foreign {
		dst = binary.BigEndian.AppendUint64(dst, uint64(t.own.stamp))
		dst = binary.BigEndian.AppendUint64(dst, uint64(t.own.origin))
	}
	return binary.AppendUvarint(dst, uint64(t.blocks))
}

func (d *decoder) insertTable() insertTable {
	var t insertTable
	ref := d.byte()
	switch ref &^ refForeign {
	case refID:
		if t.id = objectID(d.uvarint()); t.id == 0 {
			d.fail("table 0")
		}
	case refUsing:
		t.name, t.stable, t.under, t.tags = d.name(), d.name(), objectID(d.uvarint()), d.values(maxTagSlots)
	default:
		d.fail("bad reference to a table")
	}
	if ref&refForeign != 0 {
		t.foreign = true
		t.own = version{stamp: hlc.Stamp(d.uint64()), origin: id.Cluster(d.uint64())}
	}
	t.blocks = d.count(2)
	return t
}

// name is a text that may be a name.
func (d *decoder) name() string {
	s := d.text()
	if d.err() == nil && (len(s) == 0 || len(s) > MaxNameBytes) {
		d.fail("bad name")
	}
	return s
}

func appendBool(dst []byte, b bool) []byte {
	if b {
		return append(dst, 1)
	}
	return append(dst, 0)
}

func appendNumbered(dst []byte, n Numbered) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(dst, n.Number), n.Floor)
}

func (d *decoder) numbered() Numbered { return Numbered{Number: d.uvarint(), Floor: d.uvarint()} }

// appendOp appends the body of everything but an insert, which write.go makes.
func appendOp(dst []byte, op Op) []byte {
	switch op := op.(type) {
	case CreateStable:
		dst = appendNumbered(appendBool(appendBytes(dst, op.Name), op.IfNotExists), op.Numbered)
		return appendColumns(appendColumns(dst, op.Columns), op.Tags)
	case CreateTable:
		return appendColumns(appendBool(appendBytes(dst, op.Name), op.IfNotExists), op.Columns)
	case CreateChild:
		dst = appendBool(appendBytes(dst, op.Name), op.IfNotExists)
		dst = binary.AppendUvarint(appendBytes(dst, op.Using.Stable), uint64(op.under))
		return appendValues(dst, op.Using.Tags)
	case Trash:
		dst = appendBool(appendBool(appendBytes(dst, op.Name), op.Stable), op.IfExists)
		return appendNumbered(appendGrace(dst, op.Grace), op.Numbered)
	case Undrop:
		return appendNumbered(binary.AppendVarint(appendBytes(dst, op.Name), op.Dropped), op.Numbered)
	case Purge:
		return appendOp(dst, Undrop(op))
	case SetTags:
		dst = binary.AppendUvarint(appendBytes(dst, op.Table), uint64(len(op.Names)))
		for _, name := range op.Names {
			dst = appendBytes(dst, name)
		}
		return appendValues(dst, op.Tags)
	case interface{ append([]byte) []byte }:
		return op.append(dst)
	}
	panic("vnode: statement of an unknown kind")
}

// op reads what appendOp wrote, and proves what Apply relies on.
func (d *decoder) op(kind opKind) Op {
	switch kind {
	case opCreateStable:
		op := CreateStable{Name: d.name(), IfNotExists: d.byte() != 0, Numbered: d.numbered()}
		op.Columns, op.Tags = d.tableColumns(), d.columns(MaxTags)
		return op
	case opCreateTable:
		return CreateTable{Name: d.name(), IfNotExists: d.byte() != 0, Columns: d.tableColumns()}
	case opCreateChild:
		op := CreateChild{Name: d.name(), IfNotExists: d.byte() != 0}
		op.Using.Stable, op.under, op.Using.Tags = d.name(), objectID(d.uvarint()), d.values(maxTagSlots)
		return op
	case opTrash:
		return Trash{Name: d.name(), Stable: d.byte() != 0, IfExists: d.byte() != 0, Grace: d.grace(), Numbered: d.numbered()}
	case opUndrop:
		return Undrop{Name: d.name(), Dropped: d.varint(), Numbered: d.numbered()}
	case opPurge:
		return Purge{Name: d.name(), Dropped: d.varint(), Numbered: d.numbered()}
	case opAlter:
		return d.alter()
	case opDelete:
		return d.delete()
	case opDated:
		return d.dated()
	case opUniteStable:
		return d.uniteStable()
	case opAlignStable:
		return AlignStable{d.bytes(), d.grace(), d.numbered()}
	case opSetTags:
		op := SetTags{Table: d.name()}
		for n := d.count(2); n > 0 && d.err() == nil; n-- {
			op.Names = append(op.Names, d.name())
		}
		if op.Tags = d.values(MaxTags); len(op.Tags) != len(op.Names) {
			d.fail("as many tags as names are not there")
		}
		return op
	case opSetKeep:
		return d.setKeep()
	}
	d.stop(fmt.Errorf("statement of kind %d: %w", kind, ErrNewer))
	return nil
}

// tableColumns is the columns of a table, the first of them its timestamp.
func (d *decoder) tableColumns() []sql.Column {
	columns := d.columns(MaxColumns)
	if d.err() == nil && (len(columns) == 0 || columns[0].Type != sql.TypeTimestamp) {
		d.fail("table without a timestamp")
	}
	return columns
}
