package ws

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"time"
	"unicode/utf8"

	"github.com/coder/websocket"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/node/api"
)

// This file decodes requests and encodes responses. TDengine defines all names and numbers.

// version is the TDengine version that drivers see. They refuse a suffix or an older version, and
// send other messages to a newer one.
const version = "3.3.6.0"

var le = binary.LittleEndian

// The kinds of binary requests.
const (
	kindTags    = 1 // of the older statement API, like kindColumns
	kindColumns = 2
	kindQuery   = 6
	kindFetch   = 7
	kindBind    = 9
)

const (
	actionFetch      = "fetch_raw_block"
	actionFetchBlock = "fetch_block"
	maxActionBytes   = 64
	jsonFactor       = 3 // decoding a text request copies its strings this often
)

// request is a text or binary request. Each action uses only a few of the arguments.
type request struct {
	Action string
	Args   struct {
		ReqID    uint64 `json:"req_id"`
		ID       uint64 // of a result
		StmtID   uint64 `json:"stmt_id"`
		ResultID uint64 `json:"result_id"`

		User, Password, DB, TZ string
		Protocol, TTL          int
		Precision, Data        string
		SQL, Name              string
		Index                  int
		Tags, Columns          json.RawMessage
		Options                [8]struct { // an array bounds the memory; TDengine has fewer options
			Option int
			Value  string
		}
	}
	payload []byte // of a binary request; valid until the response is sent
}

var errMalformed = errors.New("unmarshal request error")

// decodeRequest decodes m. After an error, the request holds the fields that could be decoded.
//
// A binary request begins with three uint64s: the request ID, the ID of a result or statement, and the
// kind. A uint16 version follows, except in the older statement API.
func decodeRequest(m message) (*request, error) {
	req := &request{}
	if m.kind == websocket.MessageText {
		if !utf8.Valid(m.data) { // each invalid byte would decode to three
			return req, errMalformed
		}
		err := json.Unmarshal(m.data, req)
		req.Action = printable.Truncate(req.Action, maxActionBytes)
		if err != nil {
			return req, errMalformed
		}
		return req, nil
	}

	r := unpack.From(m.data)
	req.Args.ReqID = r.Uint64()
	id, kind := r.Uint64(), r.Uint64()
	if kind == kindTags || kind == kindColumns {
		req.Action, req.Args.StmtID, req.payload = "bind", id, r.Rest()
		if kind == kindTags {
			req.Action = "set_tags"
		}
		return req, m.err
	}

	format := r.Next(2)
	switch kind {
	case kindQuery:
		req.Action, req.payload = "binary_query", r.Bytes(uint64(r.Uint32()))
	case kindFetch:
		req.Action, req.Args.ID = actionFetch, id
	case kindBind:
		req.Action, req.Args.StmtID = "stmt2_bind", id
		r.Uint32() // a column index; drivers always bind all columns
		req.payload = r.Rest()
	default:
		if r.Err() == nil {
			return req, sql.Unsupported(fmt.Sprint("the binary request ", kind))
		}
	}
	if r.Err() != nil || le.Uint16(format) != 1 {
		return req, cmp.Or(m.err, errMalformed)
	}
	return req, m.err
}

// response is the union of all responses. Drivers ignore the fields that they do not expect, whereas
// the Python driver waits forever if one is missing, even after an error.
type response struct {
	Code    uint16        `json:"code"`
	Message string        `json:"message"`
	Action  string        `json:"action"`
	ReqID   uint64        `json:"req_id"`
	Timing  time.Duration `json:"timing"`
	Version string        `json:"version"`

	ID           uint64        `json:"id"`
	IsUpdate     bool          `json:"is_update"`
	AffectedRows int64         `json:"affected_rows"`
	TotalRows    int64         `json:"total_rows"`
	Precision    col.Precision `json:"precision"`
	FieldsCount  int           `json:"fields_count"`
	Names        []string      `json:"fields_names,omitempty"`
	Types        []int         `json:"fields_types,omitempty"`
	Lengths      []int         `json:"fields_lengths,omitempty"`
	Precisions   []int         `json:"fields_precisions,omitempty"` // of DECIMAL columns, like Scales
	Scales       []int         `json:"fields_scales,omitempty"`

	StmtID   uint64  `json:"stmt_id"`
	IsInsert bool    `json:"is_insert"`
	Fields   []field `json:"fields,omitzero"`
	Affected int64   `json:"affected"`

	// The older requests need these fields.
	Completed    bool     `json:"completed"`
	Rows         uint32   `json:"rows"`
	BlockLengths []int    `json:"lengths,omitempty"`
	ResultID     uint64   `json:"result_id"`
	NumFields    int      `json:"num_fields"`
	NumParams    int      `json:"num_params"`
	Index        int      `json:"index"`
	DataType     col.Type `json:"data_type"`
	Length       int      `json:"length"`
	Database     string   `json:"db"`
	Info         string   `json:"info,omitempty"`

	block  []byte     // the rows of a fetch; nil after the last block
	charge api.Charge // memory that the request needs until the response is sent
}

// field describes a placeholder of an INSERT.
type field struct {
	Name      string        `json:"name"`
	Type      col.Type      `json:"field_type"`
	Precision col.Precision `json:"precision"`
	Scale     int           `json:"scale"`
	Bytes     int           `json:"bytes"`
	Kind      sql.ParamKind `json:"bind_type"`
}

func (r *response) send(ctx context.Context, socket *websocket.Conn) error {
	if r.Action == actionFetch {
		return socket.Write(ctx, websocket.MessageBinary, r.encodeFetch())
	}
	if r.Action == actionFetchBlock && r.Code == 0 {
		header := le.AppendUint64(le.AppendUint64(nil, uint64(r.Timing)), r.ID)
		return socket.Write(ctx, websocket.MessageBinary, append(header, r.block...))
	}
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return socket.Write(ctx, websocket.MessageText, text)
}

func (r *response) encodeFetch() []byte {
	b := le.AppendUint64(nil, math.MaxUint64) // distinguishes this format from an older one
	b = le.AppendUint64(b, kindFetch)
	b = le.AppendUint16(b, 1) // version
	b = le.AppendUint64(b, uint64(r.Timing))
	b = le.AppendUint64(b, r.ReqID)
	b = le.AppendUint32(b, uint32(r.Code))
	b = append(le.AppendUint32(b, uint32(len(r.Message))), r.Message...)
	b = le.AppendUint64(b, r.ID)
	b = unpack.AppendBool(b, r.block == nil)
	if r.block == nil {
		return b
	}
	return append(le.AppendUint32(b, uint32(len(r.block))), r.block...)
}
