package vnode

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file declares the statements that Write accepts, and defines the format of a log entry (see
// entryVersion). Some statements, such as Alter, Delete and SetKeep, are declared next to the code
// that applies them. The opKind numbers and the encodings are stored in the log, so they must not
// change. R46 is a rule in docs/internals/quorum.md.

// MaxStatementBytes limits one encoded statement. SQL text is at most 1 MiB, and a block is
// never larger than its source text, except for a few bytes per table.
const MaxStatementBytes = 2 << 20

// StatementID identifies a statement by the boot of its gateway host and a sequence number. A
// statement that is proposed twice with the same id within DedupTTL takes effect once (R46). The
// zero value means no id.
type StatementID struct {
	Boot uint64
	Seq  uint64
}

// IsZero reports whether the statement has no id.
func (i StatementID) IsZero() bool { return i == StatementID{} }

// Statement is an operation that is applied atomically.
type Statement struct {
	ID StatementID
	Op Op
}

// Op is the operation of a statement, such as Insert or CreateTable.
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
		// SchemaHash identifies the super table schema that the tags were parsed for. Zero matches any.
		SchemaHash SchemaHash

		under objectID // the id of the super table; set by prepare
	}

	// Trash drops a table, or a super table with its children. Undrop can restore it until it is
	// purged. With a zero Grace it is purged immediately.
	Trash struct {
		Name     string
		Stable   bool
		IfExists bool
		Grace
		Numbered
	}

	// Undrop restores from the trash the table or super table with the given name and drop time.
	// It fails with ErrNameTaken if the name is in use. A child whose name is in use stays in the
	// trash.
	Undrop struct {
		Name    string
		Dropped int64 // as in Grace
		Numbered
	}

	// Purge permanently removes a table or super table from the trash.
	Purge Undrop

	// SetTags changes tags of a child table.
	SetTags struct {
		Table string
		Names []string
		Tags  []sql.Value
	}

	// Insert stores rows. If a row with the same timestamp exists, only the named columns are
	// overwritten.
	Insert struct{ Tables []TableRows }
)

// Using names a super table and the tag values of a child table. If TagNames is nil, Tags is in the
// order of the super table. Tags that are not named are NULL.
type Using struct {
	Stable   string
	TagNames []string
	Tags     []sql.Value
}

// TableRows holds the rows for one table. Rows may be in any order and have any subset of the
// table's columns, which are matched by name. Among rows with equal timestamps, the last one wins.
// If Using is set, a missing table is created, and an existing one must belong to that super table.
type TableRows struct {
	Table string
	Using *Using
	Rows  *sql.Rows
	// From and To select this table's rows if several tables share Rows. A zero To selects all.
	From, To int
	// SchemaHash identifies the schema that Rows and the tags were laid out for. If the table has
	// another schema, the statement fails with ErrSchemaChanged.
	SchemaHash SchemaHash `json:"Shape"`
	// HLCTime and Origin are the version of the rows. Restore sets them to a version that it
	// has reserved. Zero means the version of the statement.
	HLCTime hlc.Timestamp `json:"Stamp"`
	Origin  id.Cluster

	skipNulls bool // a NULL leaves its cell unchanged
}

// Span returns the range [from, to) of t.Rows that belongs to the table.
func (t *TableRows) Span() (from, to int) {
	if t.To == 0 {
		return 0, t.Rows.Len()
	}
	return t.From, t.To
}

// Result is the result of a successful statement.
type Result struct {
	Rows    int64 // rows stored
	Existed bool  // IF NOT EXISTS or IF EXISTS made the statement a no-op
}

// opKind identifies the type of a statement in the log.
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
	// The next four are internal statements of a split; they have no Op type.
	opSeal            opKind = 14
	opAdoptTables     opKind = 15
	opAdoptRows       opKind = 16
	opAdoptTombstones opKind = 20
	opAlter           opKind = 17
	opDelete          opKind = 18
	opAlignStable     opKind = 35
)

func (CreateStable) kind() opKind { return opCreateStable }
func (CreateTable) kind() opKind  { return opCreateTable }
func (CreateChild) kind() opKind  { return opCreateChild }
func (SetTags) kind() opKind      { return opSetTags }
func (Insert) kind() opKind       { return opInsert }
func (Trash) kind() opKind        { return opTrash }
func (Undrop) kind() opKind       { return opUndrop }
func (Purge) kind() opKind        { return opPurge }

// A barrier is a statement that must be alone in its log entry. Barriers are the statements about
// the trash, those that change the state of a split or of the outgoing pipes, Dated statements, and
// those that allocate a number of object ids that is not known in advance.

// barrier reports whether statements of this kind are barriers.
func (k opKind) barrier() bool {
	return k == opTrash || k == opUndrop || k == opPurge || k == opSeal || k == opAdoptTables ||
		k == opDated || k == opSetPipes || k == opPin || k == opMergeTables || k == opNewSeries
}

// isBarrier reports whether an encoded statement is a barrier.
func isBarrier(statement []byte) bool {
	return len(statement) > 0 && opKind(statement[0]&^hasID).barrier()
}

// A log entry is a batch of statements, to which the leader has assigned HLC timestamps. See
// docs/internals/format/log-entry.md.
//
//	byte     version | hasSkips
//	[uint64  checksum of the entries that the leader has skipped]
//	uint64   HLC timestamp of the first statement; statement i has this plus i
//	uint64   origin: the cluster that the statements were first written in
//	uvarint  dedupFrom: ids in entries from this index on are deduplicated (R46)
//	uvarint  number of statements, and for each of them:
//	         byte kind | hasID, [uint64 boot, uvarint sequence], bytes body
const (
	entryVersion = 3
	hasSkips     = 0x80
	hasID        = 0x80
)

// entryHeader is the header of a log entry. It applies to all statements in the entry.
type entryHeader struct {
	first     hlc.Timestamp
	origin    id.Cluster
	dedupFrom id.Index
	count     int
	skips     uint64 // see skip.go
}

// The bounds of one entry.
const (
	maxEntryBytes      = 512 << 10 // no statement is added beyond this size
	maxEntryStatements = 1<<16 - 1
	entryHeaderBytes   = 1 + 3*8 + 2*binary.MaxVarintLen64
)

func appendEntryHeader(dst []byte, h entryHeader) []byte {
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

// decodeEntryHeader decodes the header of an entry, and leaves d at the first statement.
func decodeEntryHeader(d *unpack.Reader) entryHeader {
	var skips uint64
	if v := d.Byte(); v == entryVersion|hasSkips {
		skips = d.BigUint64()
	} else if d.Err() == nil {
		d.Fail(unpack.CheckVersion("entry", v, entryVersion))
	}
	h := entryHeader{skips: skips, first: hlc.Timestamp(d.BigUint64()), origin: id.Cluster(d.BigUint64()), dedupFrom: id.Index(d.Uvarint())}
	h.count = d.ListLen(2)
	if d.Err() == nil && (h.count == 0 || h.count > maxEntryStatements || h.first > math.MaxUint64-maxEntryStatements) {
		d.Invalid("entry has no statements, or too many")
	}
	return h
}

// decodeStatement reads one statement of an entry, without decoding its body.
func decodeStatement(d *unpack.Reader) (kind opKind, stmtID StatementID, body []byte) {
	flags := d.Byte()
	if flags&hasID != 0 {
		stmtID = StatementID{Boot: d.BigUint64(), Seq: d.Uvarint()}
	}
	return opKind(flags &^ hasID), stmtID, d.Prefixed()
}

// appendStatement appends the header and the body of a statement.
func appendStatement(dst []byte, kind opKind, stmtID StatementID, body []byte) []byte {
	if stmtID.IsZero() {
		dst = append(dst, byte(kind))
	} else {
		dst = append(dst, byte(kind)|hasID)
		dst = binary.BigEndian.AppendUint64(dst, stmtID.Boot)
		dst = binary.AppendUvarint(dst, stmtID.Seq)
	}
	return unpack.AppendPrefixed(dst, body)
}

// An insert refers to a table by id (refID) or by name and USING clause (refUsing). The flag
// refForeign means that the rows have their own version.
const (
	refID      = 0x00
	refUsing   = 0x01
	refForeign = 0x10
)

// insertTable is the header of one table in an encoded insert.
type insertTable struct {
	id      objectID // zero if the table is given by name, and created if missing
	name    string
	stable  string
	under   objectID // the id of stable, whose columns the blocks have
	tags    []sql.Value
	own     version // zero means the version of the statement
	foreign bool
	blocks  int // number of blocks that follow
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
		dst = unpack.AppendPrefixed(dst, t.name)
		dst = unpack.AppendPrefixed(dst, t.stable)
		dst = binary.AppendUvarint(dst, uint64(t.under))
		dst = appendValues(dst, t.tags)
	}
	if t.foreign {
		dst = binary.BigEndian.AppendUint64(dst, uint64(t.own.hlcTime))
		dst = binary.BigEndian.AppendUint64(dst, uint64(t.own.origin))
	}
	return binary.AppendUvarint(dst, uint64(t.blocks))
}

func decodeInsertTable(d *unpack.Reader) insertTable {
	var t insertTable
	ref := d.Byte()
	switch ref &^ refForeign {
	case refID:
		if t.id = objectID(d.Uvarint()); t.id == 0 {
			d.Invalid("invalid table ID 0")
		}
	case refUsing:
		t.name, t.stable, t.under, t.tags = decodeName(d), decodeName(d), objectID(d.Uvarint()), decodeValues(d, maxTagSlots)
	default:
		d.Invalid("invalid table reference")
	}
	if ref&refForeign != 0 {
		t.foreign = true
		t.own = version{hlcTime: hlc.Timestamp(d.BigUint64()), origin: id.Cluster(d.BigUint64())}
	}
	t.blocks = d.ListLen(2)
	return t
}

// decodeName decodes a string and checks that its length is valid for a name.
func decodeName(d *unpack.Reader) string {
	s := d.PrefixedText()
	if d.Err() == nil && (len(s) == 0 || len(s) > MaxNameBytes) {
		d.Invalid("bad name")
	}
	return s
}

func appendNumbered(dst []byte, n Numbered) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(dst, n.Number), n.Floor)
}

func decodeNumbered(d *unpack.Reader) Numbered {
	return Numbered{Number: d.Uvarint(), Floor: d.Uvarint()}
}

// appendOp appends the body of any Op except Insert, which prepareInsert encodes.
func appendOp(dst []byte, op Op) []byte {
	switch op := op.(type) {
	case CreateStable:
		dst = appendNumbered(unpack.AppendBool(unpack.AppendPrefixed(dst, op.Name), op.IfNotExists), op.Numbered)
		return appendColumns(appendColumns(dst, op.Columns), op.Tags)
	case CreateTable:
		return appendColumns(unpack.AppendBool(unpack.AppendPrefixed(dst, op.Name), op.IfNotExists), op.Columns)
	case CreateChild:
		dst = unpack.AppendBool(unpack.AppendPrefixed(dst, op.Name), op.IfNotExists)
		dst = binary.AppendUvarint(unpack.AppendPrefixed(dst, op.Using.Stable), uint64(op.under))
		return appendValues(dst, op.Using.Tags)
	case Trash:
		dst = unpack.AppendBool(unpack.AppendBool(unpack.AppendPrefixed(dst, op.Name), op.Stable), op.IfExists)
		return appendNumbered(appendGrace(dst, op.Grace), op.Numbered)
	case Undrop:
		return appendNumbered(binary.AppendVarint(unpack.AppendPrefixed(dst, op.Name), op.Dropped), op.Numbered)
	case Purge:
		return appendOp(dst, Undrop(op))
	case SetTags:
		dst = binary.AppendUvarint(unpack.AppendPrefixed(dst, op.Table), uint64(len(op.Names)))
		for _, name := range op.Names {
			dst = unpack.AppendPrefixed(dst, name)
		}
		return appendValues(dst, op.Tags)
	case interface{ append([]byte) []byte }:
		return op.append(dst)
	}
	panic("vnode: unknown statement kind")
}

// decodeOp decodes the output of appendOp, and checks the conditions that Apply relies on.
func decodeOp(d *unpack.Reader, kind opKind) Op {
	switch kind {
	case opCreateStable:
		op := CreateStable{Name: decodeName(d), IfNotExists: d.Byte() != 0, Numbered: decodeNumbered(d)}
		op.Columns, op.Tags = decodeTableColumns(d), decodeColumns(d, MaxTags)
		return op
	case opCreateTable:
		return CreateTable{Name: decodeName(d), IfNotExists: d.Byte() != 0, Columns: decodeTableColumns(d)}
	case opCreateChild:
		op := CreateChild{Name: decodeName(d), IfNotExists: d.Byte() != 0}
		op.Using.Stable, op.under, op.Using.Tags = decodeName(d), objectID(d.Uvarint()), decodeValues(d, maxTagSlots)
		return op
	case opTrash:
		return Trash{Name: decodeName(d), Stable: d.Byte() != 0, IfExists: d.Byte() != 0, Grace: decodeGrace(d), Numbered: decodeNumbered(d)}
	case opUndrop:
		return Undrop{Name: decodeName(d), Dropped: d.Varint(), Numbered: decodeNumbered(d)}
	case opPurge:
		return Purge{Name: decodeName(d), Dropped: d.Varint(), Numbered: decodeNumbered(d)}
	case opAlter:
		return decodeAlter(d)
	case opDelete:
		return decodeDelete(d)
	case opDated:
		return decodeDated(d)
	case opMergeStable:
		return decodeMergeStable(d)
	case opAlignStable:
		return AlignStable{d.Prefixed(), decodeGrace(d), decodeNumbered(d)}
	case opSetTags:
		op := SetTags{Table: decodeName(d)}
		for n := d.ListLen(2); n > 0 && d.Err() == nil; n-- {
			op.Names = append(op.Names, decodeName(d))
		}
		if op.Tags = decodeValues(d, MaxTags); len(op.Tags) != len(op.Names) {
			d.Invalid("tag count does not match the number of tag names")
		}
		return op
	case opSetKeep:
		return decodeSetKeep(d)
	}
	d.Fail(fmt.Errorf("statement of kind %d: %w", kind, ErrNewer))
	return nil
}

// decodeTableColumns decodes the columns of a table, and checks that the first is a timestamp.
func decodeTableColumns(d *unpack.Reader) []sql.Column {
	columns := decodeColumns(d, MaxColumns)
	if d.Err() == nil && (len(columns) == 0 || columns[0].Type != sql.TypeTimestamp) {
		d.Invalid("table without a timestamp")
	}
	return columns
}
