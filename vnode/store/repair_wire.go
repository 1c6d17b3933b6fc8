package store

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// This file defines the messages with which a replica fetches the rows that its disk has lost from
// another replica, and builds the response. The responding side reads a View and takes no lock. A
// response is limited in size, so the requester repeats the request for the remaining ranges.

// A RepairRequest asks another replica for its blocks in damaged ranges. See docs/internals/format/store.md.
type RepairRequest struct {
	Applied id.Index // the replica must have applied this entry
	Ranges  []DamagedRange
}

// RepairData holds the blocks for the first ranges of a RepairRequest.
// For example, a request has five ranges, and the size limit is reached within the third. Answered is
// then 3, and Rest is the remainder of the third. Rest and the last two ranges need another request.
type RepairData struct {
	Applied  id.Index       // applied index of the responding replica
	Answered int            // how many ranges of the request were processed
	Lost     []DamagedRange // parts of those that are damaged on the responding replica too
	Rest     []DamagedRange // the part of the last one that did not fit
	Blocks   []Block        // with Data set
}

const (
	repairVersion = 1
	// maxRepairBytes is the approximate size limit of RepairData, which shares the network with
	// writes.
	maxRepairBytes = 256 << 10
)

// Encode returns the wire encoding of q.
func (q RepairRequest) Encode() []byte {
	return encodeRanges(binary.AppendUvarint([]byte{repairVersion}, uint64(q.Applied)), q.Ranges)
}

// ParseRepairRequest decodes the output of RepairRequest.Encode.
func ParseRepairRequest(src []byte) (RepairRequest, error) {
	r := unpack.From(src)
	version := r.Byte()
	q := RepairRequest{Applied: id.Index(r.Uvarint()), Ranges: decodeRanges(&r)}
	if r.End() != nil || version != repairVersion {
		return q, fmt.Errorf("%w: invalid repair request, version %d", ErrCorrupt, version)
	}
	return q, nil
}

// Encode returns the wire encoding of d. The first four bytes are a checksum of the rest.
func (d *RepairData) Encode() []byte {
	dst := binary.AppendUvarint(binary.AppendUvarint(make([]byte, 4), uint64(d.Applied)), uint64(d.Answered))
	dst = encodeRanges(encodeRanges(dst, d.Lost), d.Rest)
	for i := range d.Blocks {
		dst = append(d.Blocks[i].appendEntry(dst, base{}), d.Blocks[i].Data...)
	}
	binary.LittleEndian.PutUint32(dst, checksum(dst[4:]))
	return dst
}

// ParseResponse decodes the response to q. The block data in the result aliases src.
func (q RepairRequest) ParseResponse(src []byte) (*RepairData, error) {
	r := unpack.From(src)
	sum := r.Uint32()
	ok := sum == checksum(r.Rest())
	d := &RepairData{
		Applied:  id.Index(r.Uvarint()),
		Answered: int(r.UpTo(uint64(len(q.Ranges)))),
		Lost:     decodeRanges(&r),
		Rest:     decodeRanges(&r),
	}
	for ok && r.Err() == nil && len(r.Rest()) > 0 {
		var b Block
		ok = b.readEntry(&r, base{})
		b.Data = r.Bytes(uint64(b.Size))
		d.Blocks = append(d.Blocks, b)
	}
	if !ok || r.Err() != nil || d.Answered == 0 {
		return nil, fmt.Errorf("%w: invalid repair data from another host", ErrCorrupt)
	}
	return d, nil
}

// ReadRepairData reads the blocks that overlap ranges, up to about maxRepairBytes. The caller sets
// Applied.
func (v *View) ReadRepairData(ranges []DamagedRange) (*RepairData, error) {
	r := v.Reader()
	defer r.Close()
	d := &RepairData{}
	for remaining := maxRepairBytes; d.Answered < len(ranges) && remaining > 0; d.Answered++ {
		if err := d.add(r, ranges[d.Answered], &remaining); err != nil {
			return nil, err
		}
	}
	return d, nil
}

// add adds the blocks of one range and subtracts their size from *remaining.
func (d *RepairData) add(r *Reader, dr DamagedRange, remaining *int) error {
	for r.Begin(dr.Series, dr.Span); ; {
		next, err := r.Next()
		if damage, ok := errors.AsType[*DamageError](err); ok && damage.Range.Series != 0 {
			d.Lost = append(d.Lost, DamagedRange{dr.Series, Span{max(dr.From, damage.Range.From), min(dr.To, damage.Range.To)}, dr.HLCTime})
			continue
		}
		if next == nil {
			return err
		}
		if *remaining <= 0 && next.First > dr.From { // split by time, because the next request may see different blocks
			d.Rest = []DamagedRange{{dr.Series, Span{next.First, dr.To}, dr.HLCTime}}
			return nil
		}
		b := *next
		if err := r.Load(&b, new([]byte)); err != nil {
			return err
		}
		d.Blocks, *remaining = append(d.Blocks, b), *remaining-b.Size-entryBytes
	}
}

func encodeRanges(dst []byte, ranges []DamagedRange) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(ranges)))
	for _, dr := range ranges {
		dst = binary.AppendVarint(binary.AppendVarint(binary.AppendUvarint(dst, uint64(dr.Series)), dr.From), dr.To)
		dst = binary.AppendUvarint(dst, uint64(dr.HLCTime))
	}
	return dst
}

func decodeRanges(r *unpack.Reader) (ranges []DamagedRange) {
	const minBytes = 4
	for range r.Count(uint64(len(r.Rest())), minBytes) {
		dr := DamagedRange{Series(r.Uvarint()), Span{r.Varint(), r.Varint()}, hlc.Timestamp(r.Uvarint())}
		ranges = append(ranges, dr)
		if dr.Series == 0 || dr.From >= dr.To {
			r.Fail(ErrCorrupt)
		}
	}
	return ranges
}
