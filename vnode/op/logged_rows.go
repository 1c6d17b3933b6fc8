package op

import (
	"encoding/binary"
	"fmt"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// LoggedRows is one block of an insert that was taken out of a log entry, so that a leader can store it again (R61 in
// docs/internals/quorum.md). It identifies its table by name and time of creation. Unlike an ID, these survive a split.
type LoggedRows struct {
	Statement StatementID
	Version   block.Version // of the original write
	Table     string

	// Stable is set if the insert would create a missing table. Tags is indexed by slot.
	Stable  string
	Tags    []col.Value
	TTLDays uint32

	Created hlc.Timestamp // of the super table if Stable is set, and otherwise of the table
	Block   []byte
}

// loggedRowsVersion is the first byte of an encoded list.
const loggedRowsVersion = 1

// AppendLoggedRows appends the encoding of list.
func AppendLoggedRows(dst []byte, list []LoggedRows) []byte {
	dst = binary.AppendUvarint(append(dst, loggedRowsVersion), uint64(len(list)))
	for i := range list {
		r := &list[i]
		dst = binary.AppendUvarint(binary.BigEndian.AppendUint64(dst, r.Statement.Boot), r.Statement.Seq)
		dst = block.AppendVersion(dst, r.Version)
		dst = unpack.AppendPrefixed(dst, r.Table)
		dst = unpack.AppendPrefixed(dst, r.Stable)
		dst = catalog.AppendValues(dst, r.Tags)
		dst = binary.AppendUvarint(dst, uint64(r.TTLDays))
		dst = binary.BigEndian.AppendUint64(dst, uint64(r.Created))
		dst = unpack.AppendPrefixed(dst, r.Block)
	}
	return dst
}

// DecodeLoggedRows reads the output of AppendLoggedRows. The blocks alias the input, and are not checked.
func DecodeLoggedRows(d *unpack.Reader) []LoggedRows {
	const minBytes = 32 // of one element

	d.Fail(unpack.CheckVersion("logged rows", d.Byte(), loggedRowsVersion))
	list := make([]LoggedRows, d.ListLen(minBytes))
	for i := range list {
		list[i] = LoggedRows{
			Statement: StatementID{Boot: d.BigUint64(), Seq: d.Uvarint()},
			Version:   block.DecodeVersion(d),
			Table:     d.PrefixedText(),
			Stable:    d.PrefixedText(),
			Tags:      catalog.DecodeValues(d, catalog.MaxTagSlots),
			TTLDays:   uint32(d.UpTo(sql.MaxTTLDays)),
			Created:   hlc.Timestamp(d.BigUint64()),
			Block:     d.Prefixed(),
		}
	}
	return list
}

// Describe names a statement and its table for the log, such as "Delete meters". It shows no value.
// It returns "" for an internal statement, which no user could run again.
func Describe(kind Kind, body []byte) string {
	d := unpack.Checked(body)
	cmd := Decode(&d, kind)
	if d.End() != nil {
		return ""
	}
	if dated, ok := cmd.(Dated); ok {
		cmd = dated.Op
	}

	var table string
	switch cmd := cmd.(type) {
	case CreateStable:
		table = cmd.Name
	case CreateTable:
		table = cmd.Name
	case CreateChild:
		table = cmd.Name
	case Trash:
		table = cmd.Name
	case Undrop:
		table = cmd.Name
	case Alter:
		table = cmd.Name
	case SetTags:
		table = cmd.Table
	case SetTTL:
		table = cmd.Table
	case Delete:
		table = cmd.Table
	}
	return strings.TrimSpace(strings.TrimPrefix(fmt.Sprintf("%T", cmd), "op.") + " " + table)
}

// LastTime returns the HLC timestamp of the last statement of a log entry, or zero if data is no entry.
func LastTime(data []byte) hlc.Timestamp {
	d := unpack.Checked(data)
	header := DecodeEntryHeader(&d)
	if d.Err() != nil {
		return 0
	}
	return header.First + hlc.Timestamp(header.Count-1)
}

// Backdate returns a log entry with the timestamps that directly follow previous, the last one before it in its log.
// Its rows then win over all earlier writes, and lose to those of every later leader, whatever that leader's clock shows.
// It returns data itself if that is no entry, or already has such timestamps.
func Backdate(data []byte, previous hlc.Timestamp) []byte {
	d := unpack.Checked(data)
	header := DecodeEntryHeader(&d)
	if d.Err() != nil || previous == 0 || header.First <= previous+1 {
		return data
	}
	header.First = previous + 1
	return append(AppendEntryHeader(nil, header), d.Rest()...)
}
