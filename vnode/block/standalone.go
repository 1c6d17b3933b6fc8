package block

import (
	"cmp"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// Standalone is a block for a backup. It needs no table to be read: the backup lists its columns beside
// it. Data is the block's Version (see VersionOf), followed by a compact block of schema version 1
// without a column list.
type Standalone struct {
	Data         []byte
	Rows         int
	DecodedBytes int // see Decoder.Measure; the versions of the rows take at most as much again
}

const (
	standaloneSchema = 1
	// maxStandaloneBytes limits DecodedBytes. A stored block exceeds it only if most of its values are absent.
	maxStandaloneBytes = 4 * MaxBytes
)

// isStandalone reports whether h is the header of a Standalone.
func (h *Header) isStandalone() bool {
	return h.canDetach() && !h.Sparse && h.SchemaVersion == standaloneSchema
}

func (h *Header) canDetach() bool { return h.Compact && !h.OneRow }

// Detach converts a stored block with the given columns to a Standalone, without decoding it. v is
// its VersionOf. ok is false if the block's form requires that its rows are encoded again.
func (dec *Decoder) Detach(h *Header, v Version, columns []col.Column) (_ Standalone, ok bool) {
	if !h.canDetach() {
		return Standalone{}, false
	}
	bare := *h
	bare.SchemaVersion = standaloneSchema
	data := bare.append(AppendVersion(nil, v))
	s, _, _, err := dec.parseStandalone(slices.Concat(data, h.leading, h.Body), columns)
	return s, err == nil
}

// EncodeStandalone encodes rows [from, to) and their versions as a Standalone. They are at least two rows,
// between adjacent results of Boundaries. e.Compact must be set.
func (e *Encoder) EncodeStandalone(rows *col.Rows, versions *RowVersions, from, to int, columns []col.Column) (Standalone, error) {
	part, _ := versions.Slice(from, to)
	data := e.Append(AppendVersion(nil, part.All), rows, from, to, standaloneSchema, &part)
	s, _, _, err := new(Decoder).parseStandalone(data, columns)
	return s, err
}

// parseStandalone checks the form and the decoded size of an untrusted Standalone.
func (dec *Decoder) parseStandalone(data []byte, columns []col.Column) (s Standalone, h Header, v Version, err error) {
	d := unpack.Checked(data)
	v = DecodeVersion(&d)
	h, err = ParseHeader(d.Rest())
	if err := cmp.Or(d.Err(), err); err != nil {
		return s, h, v, err
	}
	if !h.isStandalone() {
		return s, h, v, unpack.Corruptf("block with flags %#x and schema version %d in a backup", d.Rest()[0], h.SchemaVersion)
	}
	if err := dec.parseSectionsOf(&h, columns); err != nil {
		return s, h, v, err
	}
	size, err := dec.measureParsed(&h)
	if size.Bytes > maxStandaloneBytes {
		err = unpack.Corruptf("block in a backup decodes to %d bytes", size.Bytes)
	}
	return Standalone{Data: data, Rows: h.Rows, DecodedBytes: size.Bytes}, h, v, err
}

// DecodeStandalone returns the rows of an untrusted Standalone, the version of each, and its DecodedBytes.
// columns excludes the timestamp. The caller must check the values and versions before it stores them.
func (dec *Decoder) DecodeStandalone(
	data []byte, columns []col.Column,
) (_ *col.Rows, _ []hlc.Timestamp, _ []id.Cluster, decodedBytes int, _ error) {
	s, h, v, err := dec.parseStandalone(data, columns)
	if err != nil {
		return nil, nil, nil, 0, err
	}
	all := make([]int, len(columns))
	for i := range all {
		all[i] = i
	}
	rows, versions := col.NewRows(columns, 0), &RowVersions{All: v}
	if err := dec.Decode(rows, versions, &h, columns, Projection{From: all, To: all}); err != nil {
		return nil, nil, nil, 0, err
	}
	for i, ts := range rows.Timestamps[1:] {
		if ts <= rows.Timestamps[i] {
			return nil, nil, nil, 0, unpack.Corruptf("row with timestamp %d is out of order", ts)
		}
	}
	hlcTimes, origins := versions.Lists(0, h.Rows)
	return rows, hlcTimes, origins, s.DecodedBytes, nil
}
