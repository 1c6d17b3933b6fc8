package op

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file encodes and decodes the bodies of the statements about tables and retention. The encodings are
// stored in the log, so they must not change. Decoders report malformed input through their unpack.Reader, and
// reject everything that Apply could not execute.
//
// Append and Decode select the statement type. Each type then has an append method and a decode function,
// which list the same fields in the order in which they are stored.
//
// Numbered is the number by which each vgroup executes a database-wide statement once. Dated wraps
// another statement with an HLC timestamp. KindAge has no Op type; AppendAge encodes its body.

// Append appends the body of any Op except Insert, which has its own format (insert.go).
func Append(dst []byte, op Op) []byte {
	if op, ok := op.(interface{ append([]byte) []byte }); ok {
		return op.append(dst)
	}
	panic("op: unknown statement kind")
}

// Decode decodes the output of Append, and checks the conditions that Apply relies on.
func Decode(d *unpack.Reader, kind Kind) Op {
	switch kind {
	case KindCreateStable:
		return decodeCreateStable(d)
	case KindCreateTable:
		return decodeCreateTable(d)
	case KindCreateChild:
		return decodeCreateChild(d)
	case KindTrash:
		return decodeTrash(d)
	case KindUndrop:
		return decodeUndrop(d)
	case KindPurge:
		return Purge(decodeUndrop(d))
	case KindAlter:
		return decodeAlter(d)
	case KindExtendStables:
		return decodeExtendStables(d)
	case KindDelete:
		return decodeDelete(d)
	case KindEndDelete:
		return decodeEndDelete(d)
	case KindDated:
		return decodeDated(d)
	case KindMergeStable:
		return decodeMergeStable(d)
	case KindAlignStable:
		return decodeAlignStable(d)
	case KindSetTags:
		return decodeSetTags(d)
	case KindSetTTL:
		return SetTTL{Table: catalog.DecodeName(d), Days: decodeFinalTTL(d)}
	case KindSetKeep:
		return decodeSetKeep(d)
	}

	d.Fail(fmt.Errorf("statement of kind %d: %w", kind, fault.ErrNewer))
	return nil
}

func appendNumbered(dst []byte, n Numbered) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(dst, n.Number), n.Floor)
}

func decodeNumbered(d *unpack.Reader) Numbered {
	return Numbered{Number: d.Uvarint(), Floor: d.Uvarint()}
}

// decodeTableColumns decodes the columns of a table, and checks that the first is a timestamp.
func decodeTableColumns(d *unpack.Reader) []col.Column {
	columns := catalog.DecodeColumns(d, catalog.MaxColumns)
	if d.Err() == nil && (len(columns) == 0 || columns[0].Type != col.TypeTimestamp) {
		d.Invalid("table without a timestamp")
	}
	return columns
}

func (op CreateStable) append(dst []byte) []byte {
	dst = unpack.AppendPrefixed(dst, op.Name)
	dst = unpack.AppendBool(dst, op.IfNotExists)
	dst = appendNumbered(dst, op.Numbered)
	dst = catalog.AppendColumns(dst, op.Columns)
	return catalog.AppendColumns(dst, op.Tags)
}

func decodeCreateStable(d *unpack.Reader) (op CreateStable) {
	op.Name = catalog.DecodeName(d)
	op.IfNotExists = d.Byte() != 0
	op.Numbered = decodeNumbered(d)
	op.Columns = decodeTableColumns(d)
	op.Tags = catalog.DecodeColumns(d, catalog.MaxTags)
	return op
}

func (op CreateTable) append(dst []byte) []byte {
	dst = unpack.AppendPrefixed(dst, op.Name)
	dst = unpack.AppendBool(dst, op.IfNotExists)
	dst = catalog.AppendColumns(dst, op.Columns)
	return catalog.AppendTTL(dst, op.TTLDays)
}

func decodeCreateTable(d *unpack.Reader) (op CreateTable) {
	op.Name = catalog.DecodeName(d)
	op.IfNotExists = d.Byte() != 0
	op.Columns = decodeTableColumns(d)
	op.TTLDays = decodeFinalTTL(d)
	return op
}

func (op CreateChild) append(dst []byte) []byte {
	dst = unpack.AppendPrefixed(dst, op.Name)
	dst = unpack.AppendBool(dst, op.IfNotExists)
	dst = unpack.AppendPrefixed(dst, op.Using.Stable)
	dst = binary.AppendUvarint(dst, uint64(op.StableID))
	dst = catalog.AppendValues(dst, op.Using.Tags)
	return catalog.AppendTTL(dst, op.Using.TTLDays)
}

func decodeCreateChild(d *unpack.Reader) (op CreateChild) {
	op.Name = catalog.DecodeName(d)
	op.IfNotExists = d.Byte() != 0
	op.Using.Stable = catalog.DecodeName(d)
	op.StableID = catalog.ObjectID(d.Uvarint())
	op.Using.Tags = catalog.DecodeValues(d, catalog.MaxTagSlots)
	op.Using.TTLDays = decodeFinalTTL(d)
	return op
}

func (op SetTTL) append(dst []byte) []byte {
	return catalog.AppendTTL(unpack.AppendPrefixed(dst, op.Table), op.Days)
}

// decodeFinalTTL decodes the optional TTL at the end of a statement.
func decodeFinalTTL(d *unpack.Reader) uint32 {
	if len(d.Rest()) == 0 {
		return 0
	}
	return catalog.DecodeTTL(d)
}

func (op Trash) append(dst []byte) []byte {
	dst = unpack.AppendPrefixed(dst, op.Name)
	dst = unpack.AppendBool(dst, op.Stable)
	dst = unpack.AppendBool(dst, op.IfExists)
	dst = catalog.AppendGrace(dst, op.Grace)
	return appendNumbered(dst, op.Numbered)
}

func decodeTrash(d *unpack.Reader) (op Trash) {
	op.Name = catalog.DecodeName(d)
	op.Stable = d.Byte() != 0
	op.IfExists = d.Byte() != 0
	op.Grace = catalog.DecodeGrace(d)
	op.Numbered = decodeNumbered(d)
	return op
}

func (op Undrop) append(dst []byte) []byte {
	dst = unpack.AppendPrefixed(dst, op.Name)
	dst = binary.AppendVarint(dst, op.Dropped)
	return appendNumbered(dst, op.Numbered)
}

func decodeUndrop(d *unpack.Reader) (op Undrop) {
	op.Name = catalog.DecodeName(d)
	op.Dropped = d.Varint()
	op.Numbered = decodeNumbered(d)
	return op
}

func (op Purge) append(dst []byte) []byte { return Undrop(op).append(dst) }

func (op SetTags) append(dst []byte) []byte {
	dst = unpack.AppendPrefixed(dst, op.Table)
	dst = binary.AppendUvarint(dst, uint64(len(op.Names)))
	for _, name := range op.Names {
		dst = unpack.AppendPrefixed(dst, name)
	}
	return catalog.AppendValues(dst, op.Tags)
}

func decodeSetTags(d *unpack.Reader) (op SetTags) {
	op.Table = catalog.DecodeName(d)
	for n := d.ListLen(2); n > 0 && d.Err() == nil; n-- {
		op.Names = append(op.Names, catalog.DecodeName(d))
	}
	op.Tags = catalog.DecodeValues(d, catalog.MaxTags)
	if len(op.Tags) != len(op.Names) {
		d.Invalid("tag count does not match the number of tag names")
	}
	return op
}

// alterConverts is added to the action of an Alter that has Convert.
const alterConverts = 0x80

func (op Alter) append(dst []byte) []byte {
	dst = unpack.AppendPrefixed(dst, op.Name)
	dst = unpack.AppendBool(dst, op.Stable)
	dst = appendNumbered(dst, op.Numbered)
	action := byte(op.Action)
	if op.Convert {
		action |= alterConverts
	}
	dst = append(dst, action)
	dst = unpack.AppendBool(dst, op.Tag)
	dst = catalog.AppendColumn(dst, op.Column)
	return unpack.AppendPrefixed(dst, op.NewName)
}

func decodeAlter(d *unpack.Reader) (op Alter) {
	op.Name = catalog.DecodeName(d)
	op.Stable = d.Byte() != 0
	op.Numbered = decodeNumbered(d)
	action := d.Byte()
	op.Action, op.Convert = sql.AlterAction(action&^alterConverts), action&alterConverts != 0
	op.Tag = d.Byte() != 0
	op.Column = catalog.DecodeColumn(d)
	op.NewName = d.PrefixedText()
	if op.Check() != nil {
		d.Invalid("invalid ALTER statement")
	}
	return op
}

func (op Delete) append(dst []byte) []byte {
	dst = unpack.AppendPrefixed(dst, op.Table)
	dst = unpack.AppendBool(dst, op.Stable)
	dst = appendNumbered(dst, op.Numbered)
	dst = binary.AppendVarint(dst, op.Range.From)
	dst = binary.AppendVarint(dst, op.Range.To)
	dst = binary.AppendUvarint(dst, uint64(op.Rows))
	dst = unpack.AppendBool(dst, op.Filtered)
	dst = appendTwoFlags(dst, op.More, op.NoStart)
	dst = binary.AppendUvarint(dst, uint64(len(op.TableIDs)))
	last := catalog.ObjectID(0)
	for _, table := range op.TableIDs { // delta-encoded
		dst = binary.AppendUvarint(dst, uint64(table-last))
		last = table
	}
	if op.Grace != (catalog.Grace{}) {
		dst = unpack.AppendPrefixed(catalog.AppendGrace(dst, op.Grace), op.Text)
	}
	return dst
}

func decodeDelete(d *unpack.Reader) (op Delete) {
	op.Table = catalog.DecodeName(d)
	op.Stable = d.Byte() != 0
	op.Numbered = decodeNumbered(d)
	op.Range.From = d.Varint()
	op.Range.To = d.Varint()
	op.Rows = int64(d.Uvarint() & math.MaxInt64)
	op.Filtered = d.Byte() != 0
	op.More, op.NoStart = decodeTwoFlags(d)
	last := catalog.ObjectID(0)
	for range d.ListLen(1) {
		last += catalog.ObjectID(d.Uvarint())
		op.TableIDs = append(op.TableIDs, last)
	}
	if len(d.Rest()) > 0 {
		op.Grace = catalog.DecodeGrace(d)
		op.Text = d.PrefixedText()
		if op.Grace == (catalog.Grace{}) || len(op.Text) > catalog.MaxDeletionTextBytes {
			d.Invalid("bad grace period of a DELETE")
		}
	}
	return op
}

func (op SetKeep) append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(op.Keep))
	dst = appendNumbered(dst, op.Numbered)
	dst = binary.BigEndian.AppendUint64(dst, uint64(op.Wall))
	return binary.AppendUvarint(dst, uint64(op.Grace))
}

func decodeSetKeep(d *unpack.Reader) (op SetKeep) {
	op.Keep = time.Duration(d.Uvarint())
	op.Numbered = decodeNumbered(d)
	op.Wall = hlc.Timestamp(d.BigUint64())
	op.Grace = time.Duration(d.Uvarint())
	if d.Err() == nil && (op.Keep <= 0 || op.Grace < 0) {
		d.Invalid("bad KEEP")
	}
	return op
}

// The modes of KindAge, the statement that sets the time by which rows expire.
const (
	AgeSteady  byte = iota // the periodic update
	AgeLowDisk             // ends a grace period
	AgeJump                // the operator has confirmed a time that is ahead of the leader's monotonic clock
)

// AppendAge returns the body of a KindAge statement, which sets the time by which rows expire.
func AppendAge(now hlc.Timestamp, mode byte) []byte {
	return append(binary.BigEndian.AppendUint64(nil, uint64(now)), mode)
}

// The flags of a Date.
const (
	datePiped = 1 << iota
	dateWide
)

func (op Dated) append(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(op.HLCTime))
	var flags byte
	if op.Piped {
		flags |= datePiped
	}
	if op.Wide {
		flags |= dateWide
	}
	dst = append(dst, flags, byte(op.Op.Kind()))
	return Append(dst, op.Op)
}

func decodeDated(d *unpack.Reader) Dated {
	at, flags := hlc.Timestamp(d.Uvarint()), d.Byte()
	op := Dated{Date: Date{HLCTime: at, Piped: flags&datePiped != 0, Wide: flags&dateWide != 0}}
	if kind := Kind(d.Byte()); kind.datable() {
		op.Op = Decode(d, kind)
	} else {
		d.Invalid("statement kind cannot carry an HLC timestamp")
	}
	return op
}

func (op MergeStable) append(dst []byte) []byte {
	dst = unpack.AppendPrefixed(dst, op.Definition)
	dst = catalog.AppendGrace(dst, op.Grace)
	return appendNumbered(dst, op.Numbered)
}

func decodeMergeStable(d *unpack.Reader) (op MergeStable) {
	op.Definition = d.Prefixed()
	op.Grace = catalog.DecodeGrace(d)
	op.Numbered = decodeNumbered(d)
	_, err := op.Parse()
	d.Fail(err)
	return op
}

// Parse decodes and validates op.Definition, the encoded state of a super table.
func (op MergeStable) Parse() (*SchemaDef, error) {
	d := unpack.Checked(op.Definition)
	def := decodeSchemaDef(&d, nil)
	return def, cmp.Or(d.End(), catalog.CheckName(def.Name))
}

func (op AlignStable) append(dst []byte) []byte {
	dst = unpack.AppendPrefixed(dst, op.State)
	dst = catalog.AppendGrace(dst, op.Grace)
	return appendNumbered(dst, op.Numbered)
}

func decodeAlignStable(d *unpack.Reader) (op AlignStable) {
	op.State = d.Prefixed()
	op.Grace = catalog.DecodeGrace(d)
	op.Numbered = decodeNumbered(d)
	return op
}

// appendTwoFlags appends a byte with bits 0 and 1.
func appendTwoFlags(dst []byte, first, second bool) []byte {
	dst = unpack.AppendBool(dst, first)
	if second {
		dst[len(dst)-1] |= 2
	}
	return dst
}

func decodeTwoFlags(d *unpack.Reader) (first, second bool) {
	flags := d.Byte()
	return flags&1 != 0, flags&2 != 0
}
