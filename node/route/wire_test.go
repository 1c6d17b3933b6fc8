package route

import (
	"bytes"
	"context"
	"math"
	"reflect"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

func samplePart() *Part {
	t := NewPart(col.Column{Name: "ts", Type: col.TypeTimestamp, Length: 8}, col.Column{Name: "v", Type: col.TypeDouble, Length: 8}, col.Column{Name: "s", Type: col.TypeVarchar, Length: 10}, col.Column{Name: "nothing"})
	t.AddRow(col.Value{Type: col.TypeTimestamp, Int: 1}, col.Value{Type: col.TypeDouble, Float: 1.5}, col.Value{Type: col.TypeVarchar, Text: "x"})
	t.AddRow(col.Value{Type: col.TypeTimestamp, Int: 2}, col.Value{}, col.Value{})
	return &Part{
		Super: true, Affected: 7, Precision: col.Microsecond, Columns: t.Columns, Rows: t.Rows,
	}
}

func sampleRequest() *Request {
	return &Request{ID: op.StatementID{Boot: 1, Seq: 2}, Database: "d", Time: sql.TimeContext{Now: time.Unix(5, 6), Zone: time.UTC}, Text: "SELECT 1",
		Grace: meta.Grace{Dropped: 7, Until: 8}, Piped: true}
}

// FuzzPart checks that every value of a decoded part can be read, and that the part's encoding
// is stable across a round trip.
func FuzzPart(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(samplePart().Encode())
	f.Add((&Part{}).Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		p, err := DecodePart(b)
		if err != nil {
			return
		}
		for i := range p.Columns {
			for row := range p.Rows {
				p.Columns[i].Value(row)
			}
		}
		again, err := DecodePart(p.Encode())
		if err != nil || !bytes.Equal(again.Encode(), p.Encode()) {
			t.Fatalf("re-encoded part decodes as %+v, %v", again, err)
		}
	})
}

// FuzzRequest checks that a decoded request can be encoded and decoded again.
func FuzzRequest(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(sampleRequest().Encode())
	f.Fuzz(func(t *testing.T, body []byte) {
		r, err := DecodeRequest(body)
		if err != nil {
			return
		}
		if _, err := DecodeRequest(r.Encode()); err != nil {
			t.Fatalf("re-encoded request does not decode: %v", err)
		}
	})
}

// TestDecodePartChecksLengths checks that a short message with a huge count is rejected before
// memory is allocated for it.
func TestDecodePartChecksLengths(t *testing.T) {
	huge := NewPart(col.Column{Name: "x", Type: col.TypeBigInt, Length: 8})
	huge.Rows = math.MaxInt32 // the column has no values
	message := huge.Encode()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	_, err := DecodePart(message)
	runtime.ReadMemStats(&after)
	if allocated := after.TotalAlloc - before.TotalAlloc; err == nil || allocated > 1<<20 {
		t.Errorf("got %v after allocating %d bytes, want an error and less than 1 MiB", err, allocated)
	}
}

// A part that exceeds one message, such as that of
// SHOW TABLES, must be an error, and neither a panic nor an empty result.
func TestOversizedPart(t *testing.T) {
	for _, first := range []col.Value{{Type: col.TypeVarchar, Text: "name"}, {Type: col.TypeBigInt, Int: 1}} {
		p := NewPart(col.Column{Name: "a", Type: first.Type, Length: 8}, col.Column{Name: "b", Type: col.TypeVarchar, Length: 1 << 20})
		for range 1 + MaxResponseBytes>>20 {
			p.AddRow(first, col.Value{Type: col.TypeVarchar, Text: strings.Repeat("x", 1<<20)})
		}
		handler := PartHandler(func(context.Context, id.Group, []byte) (*Part, error) { return p, nil })
		if _, err := handler(t.Context(), id.UUID{}, 2, nil); err == nil || !strings.Contains(err.Error(), "LIKE") {
			t.Errorf("%v: got %v, want a refusal with a remedy", first.Type, err)
		}
	}
}

// Hosts of two versions exchange messages during an upgrade, so the golden files must remain readable.
func TestWireFormatCompatibility(t *testing.T) {
	if r, err := DecodeRequest(golden.CheckFormat(t, "request.golden", sampleRequest().Encode())); err != nil || r.Text != "SELECT 1" {
		t.Errorf("request decoded as %+v, %v", r, err)
	}
	if p, err := DecodePart(golden.CheckFormat(t, "part.golden", samplePart().Encode())); err != nil || p.Rows != 2 || p.Affected != 7 {
		t.Errorf("part decoded as %+v, %v", p, err)
	}
}

var samplePosition = Position{Key: "k", Table: "t", Time: -1, Span: 2}

func samplePage() *Page {
	return &Page{Columns: samplePart().Columns, Rows: 2, Next: &samplePosition, RowsRead: 3}
}

func samplePageRequest() *PageRequest {
	fragment := &sql.Select{Items: []sql.Item{{Expr: &sql.Ref{Name: "v"}}}, From: &sql.Source{Table: sql.TableName{Database: "d", Name: "t"}}}
	return &PageRequest{Fragment: fragment, Groups: GroupsOfTables, Time: sampleRequest().Time, User: "u", Database: "d", Schema: 1, Horizon: 6, After: &samplePosition, Bytes: 2, Duration: 3, Slice: 4, Slices: 5}
}

func TestPageFormat(t *testing.T) {
	request := golden.CheckFormat(t, "page_request_v2.golden", samplePageRequest().Encode())
	if r, err := DecodePageRequest(request); err != nil || !bytes.Equal(r.Encode(), request) {
		t.Errorf("request decoded as %+v, %v", r, err)
	}
	b := golden.CheckFormat(t, "page.golden", samplePage().Encode())
	if p, err := DecodePage(b); err != nil || !bytes.Equal(p.Encode(), b) {
		t.Errorf("page decoded as %+v, %v", p, err)
	}
}

// sampleExtensions returns requests with each extension, by the name of their recording.
func sampleExtensions() map[string]*PageRequest {
	sampled, hinted := samplePageRequest(), samplePageRequest()
	sampled.Sampling = &Sampling{Tables: []string{"a", "b"}, First: -1, Last: 2, Step: 3, Range: 4, Function: "f", Argument: 0.5, Offset: -6}
	hinted.TagHint = &TagHint{Tag: "t", Key: "k", Prefix: "p", Distinct: true}
	merged := samplePageRequest()
	merged.Merged = &Schema{
		Columns: []col.Column{{Name: "ts", Type: col.TypeTimestamp, Length: 8}, {Name: "v", Type: col.TypeInt, Length: 4}},
		Tags:    []col.Column{{Name: "site", Type: col.TypeVarchar, Length: 16}}, Super: true, Merged: true,
	}
	return map[string]*PageRequest{"page_request_sampling.golden": sampled, "page_request_tag_hint.golden": hinted, "page_request_merged.golden": merged}
}

func TestPageExtensionFormat(t *testing.T) {
	for name, want := range sampleExtensions() {
		got, err := DecodePageRequest(golden.CheckFormat(t, name, want.Encode()))
		if err != nil || !reflect.DeepEqual(got.Sampling, want.Sampling) || !reflect.DeepEqual(got.TagHint, want.TagHint) || !reflect.DeepEqual(got.Merged, want.Merged) {
			t.Errorf("%s decoded as %+v, %v", name, got, err)
		}
	}
	for _, s := range []Sampling{{}, {Step: 1, Range: -1}, {Step: 1, First: math.MinInt64}, {Step: 1, Tables: []string{"b", "a"}}} {
		r := samplePageRequest()
		r.Sampling = &s
		if _, err := DecodePageRequest(r.Encode()); err == nil {
			t.Errorf("%+v was accepted", s)
		}
	}
}

func TestTableSetFormat(t *testing.T) {
	page := samplePage()
	page.Horizon = 1
	page.Next = &Position{Table: "t", Tables: TableSet{Horizon: 1, Digest: 2}}
	if p, err := DecodePage(golden.CheckFormat(t, "page_table_set.golden", page.Encode())); err != nil || *p.Next != *page.Next || p.Horizon != 1 {
		t.Errorf("page decoded as %+v, %v", p, err)
	}
}

// FuzzPage checks that a decoded page or page request can be encoded and decoded again.
func FuzzPage(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(samplePage().Encode())
	f.Add(samplePageRequest().Encode())
	for _, r := range sampleExtensions() {
		f.Add(r.Encode())
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if p, err := DecodePage(b); err == nil {
			if _, err := DecodePage(p.Encode()); err != nil {
				t.Fatal(err)
			}
		}
		user := PageRequestUser(b)
		if r, err := DecodePageRequest(b); err == nil {
			if user != r.User {
				t.Fatalf("PageRequestUser returned %q, want %q", user, r.User)
			}
			if _, err := DecodePageRequest(r.Encode()); err != nil {
				t.Fatal(err)
			}
		}
	})
}
