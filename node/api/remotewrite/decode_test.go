package remotewrite

import (
	"encoding/json"
	"reflect"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/node/schemaless"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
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

func FuzzDecodeRequest(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte("\x0a\x15\x0a\x06\x0a\x01a\x12\x01b\x12\x0b\x09\x02\x00\x00\x00\x00\x00\xf0\x7f\x10\x01"))
	f.Fuzz(func(t *testing.T, body []byte) {
		checkedBatch{t}.SetSeries(body)
		decodeRequest(body, checkedBatch{t})
	})
}

// The shortcuts for the usual encodings give the results of the general code.
func FuzzShortcuts(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for _, seed := range []string{"\x0a\x01ab", "\x12\x81\x00a", "\x0912345678\x10\x81\x01\x10\x02"} {
		for end := range len(seed) + 1 {
			f.Add([]byte(seed[:end]))
		}
	}
	f.Fuzz(func(t *testing.T, encoded []byte) {
		got, want := message{rest: encoded}, message{rest: encoded}
		if got.next() != want.nextOfAnyKind() || !reflect.DeepEqual(got, want) {
			t.Errorf("got field %+v, want %+v", got, want)
		}
		value, ts, ok := parseSample(encoded)
		wantValue, wantTime, wantOK := parseSample(append([]byte("\x18\x00"), encoded...)) // after an unknown field
		if value != wantValue || ts != wantTime || ok != wantOK {
			t.Errorf("got sample %x, %d, %v, want %x, %d, %v", value, ts, ok, wantValue, wantTime, wantOK)
		}
	})
}
