package op

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file encodes and decodes the bodies of the statements about tables and retention. The encodings
// are stored in the log (docs/internals/format/log-entry.md), so they must not change. Decoders report
// malformed input through their unpack.Reader, and reject everything that Apply could not execute.

func appendNumbered(dst []byte, n Numbered) []byte {
	return binary.AppendUvarint(binary.AppendUvarint(dst, n.Number), n.Floor)
}

func decodeNumbered(d *unpack.Reader) Numbered {
	return Numbered{Number: d.Uvarint(), Floor: d.Uvarint()}
}

// Append appends the body of any Op except Insert, which has its own format (insert.go).
func Append(dst []byte, op Op) []byte {
	switch op := op.(type) {
	case CreateStable:
		dst = appendNumbered(unpack.AppendBool(unpack.AppendPrefixed(dst, op.Name), op.IfNotExists), op.Numbered)
		return catalog.AppendColumns(catalog.AppendColumns(dst, op.Columns), op.Tags)
	case CreateTable:
		return catalog.AppendColumns(unpack.AppendBool(unpack.AppendPrefixed(dst, op.Name), op.IfNotExists), op.Columns)
	case CreateChild:
		dst = unpack.AppendBool(unpack.AppendPrefixed(dst, op.Name), op.IfNotExists)
		dst = binary.AppendUvarint(unpack.AppendPrefixed(dst, op.Using.Stable), uint64(op.StableID))
		return catalog.AppendValues(dst, op.Using.Tags)
	case Trash:
		dst = unpack.AppendBool(unpack.AppendBool(unpack.AppendPrefixed(dst, op.Name), op.Stable), op.IfExists)
		return appendNumbered(catalog.AppendGrace(dst, op.Grace), op.Numbered)
	case Undrop:
		return appendNumbered(binary.AppendVarint(unpack.AppendPrefixed(dst, op.Name), op.Dropped), op.Numbered)
	case Purge:
		return Append(dst, Undrop(op))
	case SetTags:
		dst = binary.AppendUvarint(unpack.AppendPrefixed(dst, op.Table), uint64(len(op.Names)))
		for _, name := range op.Names {
			dst = unpack.AppendPrefixed(dst, name)
		}
		return catalog.AppendValues(dst, op.Tags)
	case interface{ append([]byte) []byte }:
		return op.append(dst)
	}
	panic("op: unknown statement kind")
}

// Decode decodes the output of Append, and checks the conditions that Apply relies on.
func Decode(d *unpack.Reader, kind Kind) Op {
	switch kind {
	case KindCreateStable:
		op := CreateStable{Name: catalog.DecodeName(d), IfNotExists: d.Byte() != 0, Numbered: decodeNumbered(d)}
		op.Columns, op.Tags = decodeTableColumns(d), catalog.DecodeColumns(d, catalog.MaxTags)
		return op
	case KindCreateTable:
		return CreateTable{Name: catalog.DecodeName(d), IfNotExists: d.Byte() != 0, Columns: decodeTableColumns(d)}
	case KindCreateChild:
		op := CreateChild{Name: catalog.DecodeName(d), IfNotExists: d.Byte() != 0}
		op.Using.Stable, op.StableID, op.Using.Tags = catalog.DecodeName(d), catalog.ObjectID(d.Uvarint()), catalog.DecodeValues(d, catalog.MaxTagSlots)
		return op
	case KindTrash:
		return Trash{Name: catalog.DecodeName(d), Stable: d.Byte() != 0, IfExists: d.Byte() != 0, Grace: catalog.DecodeGrace(d), Numbered: decodeNumbered(d)}
	case KindUndrop:
		return Undrop{Name: catalog.DecodeName(d), Dropped: d.Varint(), Numbered: decodeNumbered(d)}
	case KindPurge:
		return Purge{Name: catalog.DecodeName(d), Dropped: d.Varint(), Numbered: decodeNumbered(d)}
	case KindAlter:
		return decodeAlter(d)
	case KindDelete:
		return decodeDelete(d)
	case KindDated:
		return decodeDated(d)
	case KindMergeStable:
		return decodeMergeStable(d)
	case KindAlignStable:
		return AlignStable{d.Prefixed(), catalog.DecodeGrace(d), decodeNumbered(d)}
	case KindSetTags:
		op := SetTags{Table: catalog.DecodeName(d)}
		for n := d.ListLen(2); n > 0 && d.Err() == nil; n-- {
			op.Names = append(op.Names, catalog.DecodeName(d))
		}
		if op.Tags = catalog.DecodeValues(d, catalog.MaxTags); len(op.Tags) != len(op.Names) {
			d.Invalid("tag count does not match the number of tag names")
		}
		return op
	case KindSetKeep:
		return decodeSetKeep(d)
	}
	d.Fail(fmt.Errorf("statement of kind %d: %w", kind, fault.ErrNewer))
	return nil
}

// decodeTableColumns decodes the columns of a table, and checks that the first is a timestamp.
func decodeTableColumns(d *unpack.Reader) []sql.Column {
	columns := catalog.DecodeColumns(d, catalog.MaxColumns)
	if d.Err() == nil && (len(columns) == 0 || columns[0].Type != sql.TypeTimestamp) {
		d.Invalid("table without a timestamp")
	}
	return columns
}

// Check checks the names and columns that a statement creates. The decoder has checked
// those of Alter and MergeStable.
func Check(op Op) error {
	switch op := op.(type) {
	case CreateStable:
		return cmp.Or(catalog.CheckColumns(op.Columns, op.Tags), catalog.CheckName(op.Name))
	case CreateTable:
		return cmp.Or(catalog.CheckColumns(op.Columns, nil), catalog.CheckName(op.Name))
	case CreateChild:
		return catalog.CheckName(op.Name)
	case Dated:
		return Check(op.Op)
	}
	return nil
}

func (op Alter) append(dst []byte) []byte {
	dst = appendNumbered(unpack.AppendBool(unpack.AppendPrefixed(dst, op.Name), op.Stable), op.Numbered)
	return unpack.AppendPrefixed(catalog.AppendColumn(unpack.AppendBool(append(dst, byte(op.Action)), op.Tag), op.Column), op.NewName)
}

func decodeAlter(d *unpack.Reader) Alter {
	op := Alter{Name: catalog.DecodeName(d), Stable: d.Byte() != 0, Numbered: decodeNumbered(d)}
	op.Action, op.Tag, op.Column, op.NewName = sql.AlterAction(d.Byte()), d.Byte() != 0, catalog.DecodeColumn(d), d.PrefixedText()
	if op.Check() != nil {
		d.Invalid("invalid ALTER statement")
	}
	return op
}

// Check returns an error if the alteration is invalid for any table.
func (op Alter) Check() error {
	err := fault.ErrBadStatement
	switch op.Action {
	case sql.AlterAdd, sql.AlterModify:
		err = catalog.CheckColumn(op.Column)
	case sql.AlterDrop:
		err = nil
	case sql.AlterRename:
		err = catalog.CheckColumnName(op.NewName)
	}
	return cmp.Or(err, catalog.CheckName(op.Name), catalog.CheckColumnName(op.Column.Name))
}

func (op Delete) append(dst []byte) []byte {
	dst = appendNumbered(unpack.AppendBool(unpack.AppendPrefixed(dst, op.Table), op.Stable), op.Numbered)
	dst = binary.AppendVarint(binary.AppendVarint(dst, op.Range.From), op.Range.To)
	dst = unpack.AppendBool(binary.AppendUvarint(dst, uint64(op.Rows)), op.Filtered)
	dst = unpack.AppendBool(dst, op.More)
	dst = binary.AppendUvarint(dst, uint64(len(op.TableIDs)))
	last := catalog.ObjectID(0)
	for _, of := range op.TableIDs {
		dst, last = binary.AppendUvarint(dst, uint64(of-last)), of
	}
	return dst
}

func decodeDelete(d *unpack.Reader) Delete {
	op := Delete{Table: catalog.DecodeName(d), Stable: d.Byte() != 0, Numbered: decodeNumbered(d), Range: block.Range{From: d.Varint(), To: d.Varint()}}
	op.Rows, op.Filtered, op.More = int64(d.Uvarint()&math.MaxInt64), d.Byte() != 0, d.Byte() != 0
	last := catalog.ObjectID(0)
	for range d.ListLen(1) {
		last += catalog.ObjectID(d.Uvarint())
		op.TableIDs = append(op.TableIDs, last)
	}
	return op
}

func (op SetKeep) append(dst []byte) []byte {
	dst = appendNumbered(binary.AppendUvarint(dst, uint64(op.Keep)), op.Numbered)
	return binary.AppendUvarint(binary.BigEndian.AppendUint64(dst, uint64(op.Wall)), uint64(op.Grace))
}

func decodeSetKeep(d *unpack.Reader) SetKeep {
	op := SetKeep{Keep: time.Duration(d.Uvarint()), Numbered: decodeNumbered(d), Wall: hlc.Timestamp(d.BigUint64()), Grace: time.Duration(d.Uvarint())}
	if d.Err() == nil && (op.Keep <= 0 || op.Grace < 0) {
		d.Invalid("bad KEEP")
	}
	return op
}

// The modes of KindAge.
const (
	AgeSteady  byte = iota
	AgeLowDisk      // ends a grace period
	AgeJump         // the operator has confirmed a time that is ahead of the leader's monotonic clock
)

// AppendAge returns the body of a KindAge statement, which sets the time by which rows expire.
func AppendAge(now hlc.Timestamp, mode byte) []byte {
	return append(binary.BigEndian.AppendUint64(nil, uint64(now)), mode)
}

func (op Dated) append(dst []byte) []byte {
	return Append(append(unpack.AppendBool(binary.AppendUvarint(dst, uint64(op.HLCTime)), op.Piped), byte(op.Op.Kind())), op.Op)
}

func decodeDated(d *unpack.Reader) Dated {
	op := Dated{Date: Date{hlc.Timestamp(d.Uvarint()), d.Byte() != 0}}
	if kind := Kind(d.Byte()); kind.datable() {
		op.Op = Decode(d, kind)
	} else {
		d.Invalid("statement kind cannot carry an HLC timestamp")
	}
	return op
}

func (op MergeStable) append(dst []byte) []byte {
	return appendNumbered(catalog.AppendGrace(unpack.AppendPrefixed(dst, op.Definition), op.Grace), op.Numbered)
}

func decodeMergeStable(d *unpack.Reader) MergeStable {
	op := MergeStable{d.Prefixed(), catalog.DecodeGrace(d), decodeNumbered(d)}
	_, err := op.Parse()
	d.Fail(err)
	return op
}

// Parse decodes and validates the definition.
func (op MergeStable) Parse() (*SchemaDef, error) {
	d := unpack.Checked(op.Definition)
	f := decodeSchemaDef(&d)
	return f, cmp.Or(d.End(), catalog.CheckName(f.Name))
}

func (op AlignStable) append(dst []byte) []byte {
	return appendNumbered(catalog.AppendGrace(unpack.AppendPrefixed(dst, op.State), op.Grace), op.Numbered)
}
