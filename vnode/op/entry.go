package op

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// This file encodes and decodes the frame of a log entry: its header and the headers of its statements.
// The functions keep no state.

// A log entry is a batch of statements, to which the leader has assigned HLC timestamps.
//
//	byte     version | hasSkips | tracksDays
//	[uint64  checksum of the entries that the leader has skipped]
//	uint64   HLC timestamp of the first statement; statement i has this plus i
//	uint64   origin: the cluster that the statements were first written in
//	uvarint  dedupFrom: retries are recognized for statements from this entry on
//	uvarint  number of statements, and for each of them:
//	         byte kind | hasID, [uint64 boot, uvarint sequence], bytes body
const (
	entryVersion = 3
	hasSkips     = 0x80 // in the version byte: EntryHeader.Skips follows
	tracksDays   = 0x40 // in the version byte: EntryHeader.TracksDays
	hasID        = 0x80 // in the kind byte: a StatementID (boot, sequence) follows
)

// EntryHeader is the header of a log entry. It applies to all statements in the entry.
type EntryHeader struct {
	First     hlc.Timestamp // of the first statement; statement i has First+i
	Origin    id.Cluster    // the cluster in which the statements were written
	DedupFrom id.Index      // statement IDs in earlier entries have expired
	Count     int           // number of statements
	Skips     uint64        // checksum of the entries that tnode skip-entry has excluded on the leader
	// TracksDays makes the replicas keep catalog.DayVersions from this entry on.
	TracksDays bool
}

// The bounds of one entry.
const (
	MaxEntryBytes      = 512 << 10 // no statement is added beyond this size
	MaxEntryStatements = 1<<16 - 1
	EntryHeaderBytes   = 1 + 3*8 + 2*binary.MaxVarintLen64 // the maximum size of an encoded EntryHeader
)

// AppendEntryHeader appends the header of an entry. h.Count statements must follow.
func AppendEntryHeader(dst []byte, h EntryHeader) []byte {
	version := byte(entryVersion)
	if h.TracksDays {
		version |= tracksDays
	}
	if h.Skips == 0 {
		dst = append(dst, version)
	} else {
		dst = binary.BigEndian.AppendUint64(append(dst, version|hasSkips), h.Skips)
	}
	dst = binary.BigEndian.AppendUint64(dst, uint64(h.First))
	dst = binary.BigEndian.AppendUint64(dst, uint64(h.Origin))
	dst = binary.AppendUvarint(dst, uint64(h.DedupFrom))
	return binary.AppendUvarint(dst, uint64(h.Count))
}

// DecodeEntryHeader decodes the header of an entry, and leaves d at the first statement.
func DecodeEntryHeader(d *unpack.Reader) EntryHeader {
	version := d.Byte()
	if d.Err() == nil {
		d.Fail(unpack.CheckVersion("entry", version&^(hasSkips|tracksDays), entryVersion))
	}
	var skips uint64
	if version&hasSkips != 0 {
		skips = d.BigUint64()
	}
	h := EntryHeader{Skips: skips, First: hlc.Timestamp(d.BigUint64()), Origin: id.Cluster(d.BigUint64()), DedupFrom: id.Index(d.Uvarint())}
	h.TracksDays = version&tracksDays != 0
	h.Count = d.ListLen(2)
	if d.Err() == nil && (h.Count == 0 || h.Count > MaxEntryStatements || h.First > math.MaxUint64-MaxEntryStatements) {
		d.Invalid("entry has no statements, or too many")
	}
	return h
}

// DecodeStatement reads one statement of an entry, without decoding its body.
func DecodeStatement(d *unpack.Reader) (kind Kind, stmtID StatementID, body []byte) {
	flags := d.Byte()
	if flags&hasID != 0 {
		stmtID = StatementID{Boot: d.BigUint64(), Seq: d.Uvarint()}
	}
	return Kind(flags &^ hasID), stmtID, d.Prefixed()
}

// AppendStatement appends the header and the body of a statement.
func AppendStatement(dst []byte, kind Kind, stmtID StatementID, body []byte) []byte {
	if stmtID.IsZero() {
		dst = append(dst, byte(kind))
	} else {
		dst = append(dst, byte(kind)|hasID)
		dst = binary.BigEndian.AppendUint64(dst, stmtID.Boot)
		dst = binary.AppendUvarint(dst, stmtID.Seq)
	}
	return unpack.AppendPrefixed(dst, body)
}

const (
	// MaxDecodedBytes bounds the decoded size of a statement, of an entry with several
	// statements, and of a pipe delivery.
	MaxDecodedBytes = 32 << 20
	// FullDecodedBytes is the decoded size at which a sender ends a batch. One more block
	// of the largest size stays below MaxDecodedBytes.
	FullDecodedBytes = MaxDecodedBytes / 2
)

// CheckDecoded returns a fault.ErrTooLarge if bytes exceeds MaxDecodedBytes.
func CheckDecoded(bytes int) error {
	if bytes > MaxDecodedBytes {
		return fmt.Errorf("%w: it decodes to more than %d MiB; send smaller batches", fault.ErrTooLarge, MaxDecodedBytes>>20)
	}
	return nil
}
