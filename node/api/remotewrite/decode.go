package remotewrite

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"math"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/schemaless"
)

// This file decodes the protobuf message prometheus.WriteRequest. It allocates nothing for a known
// series, whose key is the encoding of its labels. Unknown fields are skipped. So are metadata and
// exemplars, which only annotate samples.

// The protobuf tags of the known fields: the field number<<3 | the wire type.
const (
	requestSeries   = 1<<3 | uint64(protowire.BytesType)
	seriesLabel     = 1<<3 | uint64(protowire.BytesType)
	seriesSample    = 2<<3 | uint64(protowire.BytesType)
	seriesHistogram = 4<<3 | uint64(protowire.BytesType)
	labelName       = 1<<3 | uint64(protowire.BytesType)
	labelValue      = 2<<3 | uint64(protowire.BytesType)
	sampleValue     = 1<<3 | uint64(protowire.Fixed64Type)
	sampleTime      = 2<<3 | uint64(protowire.VarintType)
)

var errMalformed = errors.New("malformed protobuf message")

// A message iterates over the fields of a protobuf message.
type message struct {
	rest []byte // not empty after the iteration if the message is malformed

	// The current field.
	tag    uint64
	number uint64
	bytes  []byte
}

// next moves to the next field, and reports whether there is one.
func (m *message) next() bool {
	// Most fields are labels and samples, whose tag and length take one byte each.
	if b := m.rest; len(b) >= 2 && (uint64(b[0]) == seriesLabel || uint64(b[0]) == seriesSample) && b[1] < 0x80 {
		if end := 2 + int(b[1]); end <= len(b) {
			m.tag, m.bytes, m.rest = uint64(b[0]), b[2:end], b[end:]
			return true
		}
	}
	return m.nextOfAnyKind()
}

func (m *message) nextOfAnyKind() bool {
	field, kind, tagBytes := protowire.ConsumeTag(m.rest)
	if tagBytes < 0 {
		return false
	}
	value, n := m.rest[tagBytes:], -1
	switch kind {
	case protowire.BytesType:
		m.bytes, n = protowire.ConsumeBytes(value)
	case protowire.VarintType:
		m.number, n = protowire.ConsumeVarint(value)
	case protowire.Fixed64Type:
		m.number, n = protowire.ConsumeFixed64(value)
	case protowire.Fixed32Type:
		_, n = protowire.ConsumeFixed32(value)
	}
	if n < 0 {
		return false
	}
	m.tag, m.rest = protowire.EncodeTag(field, kind), value[n:]
	return true
}

// A batch receives samples. See schemaless.Batch.
type batch interface {
	SetSeries(key []byte)
	Add(position int, ts int64, unit time.Duration, fields []schemaless.Field) error
	Reject(position int, reason error)
	Drop()
}

type decoder struct {
	batch    batch
	position int                // of the current series
	fields   []schemaless.Field // v and bits
}

// decodeRequest passes all samples to b. A malformed part counts as one rejected sample.
func decodeRequest(body []byte, b batch) error {
	d := decoder{
		batch:  b,
		fields: []schemaless.Field{{Key: []byte("v"), Type: col.TypeDouble}, {Key: []byte("bits"), Type: col.TypeUBigInt}},
	}
	m := message{rest: body}
	for m.next() {
		if m.tag != requestSeries {
			continue
		}
		d.position++
		if err := d.decodeSeries(m.bytes); err != nil {
			return err
		}
	}
	if len(m.rest) > 0 {
		b.Reject(d.position+1, errMalformed)
	}
	return nil
}

func (d *decoder) decodeSeries(encoded []byte) error {
	m, from, to := message{rest: encoded}, 0, 0 // the labels are in encoded[from:to]
	others := encoded                           // without the labels at its start
	for leading := true; m.next(); {
		if end := len(encoded) - len(m.rest); m.tag == seriesLabel {
			to = end
		} else if from == to {
			from, to = end, end
		}
		leading = leading && m.tag == seriesLabel
		if leading {
			others = m.rest
		}
	}
	if len(m.rest) > 0 {
		d.batch.Reject(d.position, errMalformed)
		return nil
	}

	d.batch.SetSeries(encoded[from:to])
	for m.rest = others; m.next(); {
		switch m.tag {
		case seriesSample:
			if err := d.decodeSample(m.bytes); err != nil {
				return err
			}
		case seriesHistogram:
			d.batch.Drop()
		}
	}
	return nil
}

// parseSample returns the bits of a sample's value and its timestamp, and reports whether it is well formed.
func parseSample(encoded []byte) (value, ts uint64, ok bool) {
	const timeOffset = 1 + 8 + 1 // in the usual encoding: tag, value, tag, timestamp
	if len(encoded) > timeOffset && uint64(encoded[0]) == sampleValue && uint64(encoded[timeOffset-1]) == sampleTime {
		if ts, n := protowire.ConsumeVarint(encoded[timeOffset:]); timeOffset+n == len(encoded) {
			return binary.LittleEndian.Uint64(encoded[1:]), ts, true
		}
	}
	m := message{rest: encoded}
	for m.next() {
		switch m.tag {
		case sampleValue:
			value = m.number
		case sampleTime:
			ts = m.number
		}
	}
	return value, ts, len(m.rest) == 0
}

func (d *decoder) decodeSample(encoded []byte) error {
	value, ts, ok := parseSample(encoded)
	if !ok {
		d.batch.Reject(d.position, errMalformed)
		return nil
	}
	finite := col.TypeDouble.HoldsFloat(math.Float64frombits(value))
	d.fields[0].Bits, d.fields[0].Null = value, !finite
	d.fields[1].Bits, d.fields[1].Null = value, finite
	return d.batch.Add(d.position, int64(ts), time.Millisecond, d.fields)
}

// parseSeries implements schemaless.Protocol.ParseSeries.
func parseSeries(key string) (s schemaless.Series, err error) {
	var labels []schemaless.Label
	object := map[string]string{}
	for m := (message{rest: []byte(key)}); m.next(); {
		if m.tag != seriesLabel {
			continue
		}
		l, err := decodeLabel(m.bytes)
		if err != nil {
			return s, err
		}
		if l.Value != "" { // in Prometheus, an empty label is the same as none
			labels, object[l.Name] = append(labels, l), l.Value
		}
	}
	if len(labels) == 0 {
		return s, errors.New("the series has no labels")
	}
	var text strings.Builder
	e := json.NewEncoder(&text)
	e.SetEscapeHTML(false)
	_ = e.Encode(object) // strings always encode
	s.SuperTable, s.TagNames = "metrics", []string{"labels"}
	s.TagValues = []col.Value{{Type: col.TypeJSON, Text: strings.TrimSpace(text.String())}}
	s.Table, err = schemaless.TableName("", labels)
	return s, err
}

func decodeLabel(encoded []byte) (l schemaless.Label, err error) {
	m := message{rest: encoded}
	for m.next() {
		switch m.tag {
		case labelName:
			l.Name = string(m.bytes)
		case labelValue:
			l.Value = string(m.bytes)
		}
	}
	if len(m.rest) > 0 || l.Name == "" {
		return l, errMalformed
	}
	return l, nil
}
