// Package reportcodec encodes the status reports that hosts send to the mnode leader, and the leader's
// responses, which relay the reports of all other hosts.
//
// Every host thus decodes the status of every replica in the cluster once a second. The Binary format makes
// that cheap: it packs the fields that grow with the number of groups, and keeps JSON for the others.
package reportcodec

import (
	"encoding/json"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

// A Format is an encoding of reports and responses. Its value is the first byte of a message.
type Format byte

// The formats. Every version reads JSON, and rejects a format that it does not know.
const (
	JSON   Format = '{'
	Binary Format = 2 // 1 is retired
)

// formatOf returns the format of a message.
func formatOf(message []byte) Format {
	if len(message) > 0 && Format(message[0]) == Binary {
		return Binary
	}
	return JSON
}

// EncodeReport returns r in format f.
func EncodeReport(f Format, r plan.Report) ([]byte, error) {
	if f == JSON {
		return json.Marshal(r)
	}
	return join(withoutReplicas(r), appendReplicas(nil, &r))
}

// DecodeReport decodes the output of EncodeReport.
func DecodeReport(message []byte) (r plan.Report, err error) {
	err = split(message, &r, func(packed *unpack.Reader) { readReplicas(packed, &r) })
	return r, err
}

// EncodeResponse returns a in the Binary format.
func EncodeResponse(a mnode.ReportResponse) ([]byte, error) {
	packed := unpack.AppendPrefixed(nil, a.View)
	a.View, a.Others = nil, slices.Clone(a.Others)
	for i, other := range a.Others {
		packed = appendReplicas(packed, &other.Report)
		a.Others[i].Report = withoutReplicas(other.Report)
	}
	return join(a, packed)
}

// DecodeResponse decodes the output of EncodeResponse. The View of the result may alias message.
func DecodeResponse(message []byte) (a mnode.ReportResponse, err error) {
	err = split(message, &a, func(packed *unpack.Reader) {
		a.View = packed.Prefixed()
		for i := range a.Others {
			readReplicas(packed, &a.Others[i].Report)
		}
	})
	return a, err
}

// join returns the Binary message that consists of header, as JSON, and the packed fields.
func join(header any, packed []byte) ([]byte, error) {
	text, err := json.Marshal(header)
	if err != nil {
		return nil, err
	}
	return append(unpack.AppendPrefixed([]byte{byte(Binary)}, text), packed...), nil
}

// split decodes the JSON of a message into header. For a Binary message, it then calls readPacked.
func split(message []byte, header any, readPacked func(*unpack.Reader)) error {
	if formatOf(message) == JSON {
		return json.Unmarshal(message, header)
	}
	in := unpack.From(message[1:])
	in.Fail(json.Unmarshal(in.Prefixed(), header))
	readPacked(&in)
	return in.End()
}
