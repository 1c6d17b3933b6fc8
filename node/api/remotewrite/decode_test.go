package remotewrite

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/node/schemaless"
)

// checkedBatch checks that a table's name follows from its stored labels, and that each sample has one value.
type checkedBatch struct{ *testing.T }

func (checkedBatch) Reject(int, error) {}
func (checkedBatch) Drop()             {}

func (b checkedBatch) SetSeries(key []byte) {
	s, err := parseSeries(string(key))
	if err != nil {
		return
	}
	var object map[string]string
	var labels []schemaless.Label
	err = json.Unmarshal([]byte(s.TagValues[0].Text), &object)
	for name, value := range object {
		labels = append(labels, schemaless.Label{Name: name, Value: value})
	}
	if table, _ := schemaless.TableName("", labels); err != nil || table != s.Table {
		b.Errorf("%q is stored as %s: %v", key, s.TagValues[0].Text, err)
	}
}

func (b checkedBatch) Add(_ int, _ int64, _ time.Duration, fields []schemaless.Field) error {
	if fields[0].Null == fields[1].Null {
		b.Errorf("got fields %v, want one NULL", fields)
	}
	return nil
}

func FuzzDecodeRequest(f *testing.F) {
	f.Add([]byte("\x0a\x15\x0a\x06\x0a\x01a\x12\x01b\x12\x0b\x09\x02\x00\x00\x00\x00\x00\xf0\x7f\x10\x01"))
	f.Fuzz(func(t *testing.T, body []byte) {
		checkedBatch{t}.SetSeries(body)
		decodeRequest(body, checkedBatch{t})
	})
}
