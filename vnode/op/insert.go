package op

import (
	"encoding/binary"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file has the format of an insert's body: the number of tables, and for each a header followed by
// its length-prefixed blocks. Decoded blocks alias the input.

// An insert refers to a table by id (refID) or by name and USING clause (refUsing). The flag
// refForeign means that the rows have their own version: the HLC timestamp and the cluster of the
// write that they originally came from.
const (
	refID      = 0x00
	refUsing   = 0x01
	refTTL     = 0x02 // with refUsing: a TTL follows the tags
	refForeign = 0x10
)

// InsertTable is the header of one table in an encoded insert.
type InsertTable struct {
	ID       catalog.ObjectID // zero if the table is given by name, and created if missing
	Name     string           // Name, Stable, StableID and Tags are encoded only if ID is zero
	Stable   string           // the super table of the USING clause
	StableID catalog.ObjectID // its ID when the blocks were encoded
	Tags     []col.Value
	TTLDays  uint32        // zero if ID is set
	Version  block.Version // zero means the version of the statement
	Foreign  bool          // Version is set, as it is for rows restored from a backup
	Blocks   int           // number of blocks that follow
}

// AppendInsertTable appends the header of one table. t.Blocks length-prefixed blocks must follow.
func AppendInsertTable(dst []byte, t *InsertTable) []byte {
	ref := byte(refID)
	if t.ID == 0 {
		ref = refUsing
	}
	if t.TTLDays != 0 {
		ref |= refTTL
	}
	if t.Foreign {
		ref |= refForeign
	}
	dst = append(dst, ref)
	if t.ID != 0 {
		dst = binary.AppendUvarint(dst, uint64(t.ID))
	} else {
		dst = unpack.AppendPrefixed(dst, t.Name)
		dst = unpack.AppendPrefixed(dst, t.Stable)
		dst = binary.AppendUvarint(dst, uint64(t.StableID))
		dst = catalog.AppendValues(dst, t.Tags)
		dst = catalog.AppendTTL(dst, t.TTLDays)
	}
	if t.Foreign {
		dst = binary.BigEndian.AppendUint64(dst, uint64(t.Version.HLCTime))
		dst = binary.BigEndian.AppendUint64(dst, uint64(t.Version.Origin))
	}
	return binary.AppendUvarint(dst, uint64(t.Blocks))
}

// DecodeInsertTable reads the header of one table, and leaves d at its first block.
func DecodeInsertTable(d *unpack.Reader) InsertTable {
	var t InsertTable
	ref := d.Byte()
	switch ref &^ refForeign {
	case refID:
		t.ID = catalog.ObjectID(d.Uvarint())
		if t.ID == 0 {
			d.Invalid("invalid table ID 0")
		}
	case refUsing, refUsing | refTTL:
		t.Name = catalog.DecodeName(d)
		t.Stable = catalog.DecodeName(d)
		t.StableID = catalog.ObjectID(d.Uvarint())
		t.Tags = catalog.DecodeValues(d, catalog.MaxTagSlots)
		if ref&refTTL != 0 {
			t.TTLDays = catalog.DecodeTTL(d)
		}
	default:
		d.Invalid("invalid table reference")
	}
	if ref&refForeign != 0 {
		t.Foreign = true
		t.Version = block.Version{HLCTime: hlc.Timestamp(d.BigUint64()), Origin: id.Cluster(d.BigUint64())}
	}
	t.Blocks = d.ListLen(2)
	return t
}

// CutTableID is a fast path of DecodeInsertTable. It reads the header at the start of src, if the table is referenced
// by ID, has no version of its own, and has 1 to 127 blocks. For any other table, blocks is zero.
func CutTableID(src []byte) (table catalog.ObjectID, blocks int, rest []byte) {
	if len(src) == 0 || src[0] != refID {
		return 0, 0, nil
	}
	tableID, n := unpack.Uvarint(src[1:])
	if tableID == 0 || n <= 0 || 1+n == len(src) || src[1+n] >= 0x80 {
		return 0, 0, nil
	}
	return catalog.ObjectID(tableID), int(src[1+n]), src[2+n:]
}

// CutSingleBlock reads the next table of an insert from src, if CutTableID accepts it and it has exactly one
// block. Otherwise encoded is nil, and the caller must use DecodeInsertTable.
func CutSingleBlock(src []byte) (table catalog.ObjectID, encoded, rest []byte) {
	table, blocks, rest := CutTableID(src)
	if blocks != 1 {
		return 0, nil, nil
	}
	encoded, rest = CutBlock(rest)
	return table, encoded, rest
}

// CutBlock reads a length-prefixed block. encoded is nil if it is empty or truncated.
func CutBlock(src []byte) (encoded, rest []byte) {
	size, n := binary.Uvarint(src)
	if n <= 0 || size == 0 || size > uint64(len(src)-n) {
		return nil, nil
	}
	end := n + int(size)
	return src[n:end:end], src[end:]
}
