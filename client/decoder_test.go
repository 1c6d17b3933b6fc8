package client

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"reflect"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// FuzzAnswer checks that any response yields either rows or an error, and that the result is the
// same if the response arrives one byte at a time.
func FuzzAnswer(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte(`{"code":0,"column_meta":[["ts","TIMESTAMP",8],["v","DOUBLE",8]],"data":[["2024-05-01T08:00:00.000Z",1.5],[null,"x"]],"rows":2}`), 200)
	f.Add([]byte(`{"code":9728,"desc":"syntax error"}`), 200)
	f.Add([]byte(`{"code":0,"column_meta":[],"data":[[1],`+"\n"+`{"code":32,"desc":"gone"}`), 200)
	f.Add([]byte("Service Unavailable"), 503)
	f.Fuzz(func(t *testing.T, body []byte, status int) {
		rows, err := decode(body, status)
		if (rows == nil) == (err == nil) {
			t.Fatalf("got %v, %v", rows, err)
		}
		small := &resultDecoder{from: oneByteReader{bytes.NewReader(body)}}
		var again *Rows
		errAgain := small.open(status)
		if errAgain == nil {
			again, errAgain = small.all()
		}
		if (err == nil) != (errAgain == nil) || !reflect.DeepEqual(rows, again) {
			t.Errorf("whole: %v, %v; byte by byte: %v, %v", rows, err, again, errAgain)
		}
		if err == nil {
			_, _ = rows.affected()
		}
	})
}

// A response that is truncated at any point, or has a misplaced comma, must be rejected.
func TestMalformedResponses(t *testing.T) {
	broken := []string{`{"data":[[1][2]]}`, `{"data":[,[1]]}`, `{"data":[[1],]}`, `{"data":[[1],,[2]]}`, `{"data":[}`, `{"data":[1]}`, `[]`}
	for _, whole := range []string{affectedRowsBody, `{"code":0,"desc":"no rows"}`} {
		for n := range len(whole) {
			broken = append(broken, whole[:n])
		}
	}
	for _, text := range broken {
		if rows, err := decode([]byte(text), 200); err == nil || errors.Is(err, io.EOF) {
			t.Errorf("%s: got %v, %v, want an error other than EOF", text, rows, err)
		}
	}
}

// oneByteReader returns at most one byte per Read.
type oneByteReader struct{ *bytes.Reader }

func (o oneByteReader) Read(b []byte) (int, error) { return o.Reader.Read(b[:min(len(b), 1)]) }

// FuzzCells checks that appendCells agrees with encoding/json on every valid JSON array.
func FuzzCells(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for _, row := range []string{`[]`, `[1,-2.5e3,"a","\u00e9\n",null,true,false]`, `[ {"a":[1]} , [2] ]`, `["],["]`} {
		f.Add(row)
	}
	f.Fuzz(func(t *testing.T, row string) {
		row = strings.TrimSpace(row)
		got, err := appendCells(nil, []byte(row))
		var want []any
		if !utf8.ValidString(row) || !strings.HasPrefix(row, "[") || !json.Valid([]byte(row)) || unmarshalUseNumber([]byte(row), &want) != nil {
			return
		}
		if err != nil || len(got)+len(want) > 0 && !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %q, %v, want %q", row, got, err, want)
		}
	})
}

// FuzzCompleteUntil checks that the header yields a time only if it has a date.
func FuzzCompleteUntil(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("2026-12-31T03:12:07.000Z")
	f.Fuzz(func(t *testing.T, text string) {
		r := &response{header: http.Header{"Complete-Until": {text}}}
		if until := r.completeUntil(); !until.IsZero() && !strings.HasPrefix(text, until.Format("2006-01-02")) {
			t.Errorf("%q was read as %v", text, until)
		}
	})
}
