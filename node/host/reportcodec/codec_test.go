package reportcodec

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
)

// fill gives every field of v that JSON encodes a nonzero value. Numbers count up from last.
func fill(v reflect.Value, last *int) {
	*last++
	switch v.Kind() {
	case reflect.Struct:
		for field, value := range v.Fields() {
			if slices.Contains([]string{"OneCopyAge", "OneCopyBytes", "Changing", "Behind"}, field.Name) {
				fill(value, new(100)) // the other numbers must stay as 0.1.0 has recorded them
			} else if field.Tag.Get("json") != "-" {
				fill(value, last)
			}
		}
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 3, 3))
		fallthrough
	case reflect.Array:
		for i := range v.Len() {
			fill(v.Index(i), last)
		}
	case reflect.Bool:
		v.SetBool(true)
	case reflect.String:
		v.SetString(fmt.Sprint(*last))
	default:
		v.Set(reflect.ValueOf(*last).Convert(v.Type()))
	}
}

// sampleReport has a group with every field set, so the tests notice a field that is not encoded.
func sampleReport() plan.Report {
	groups := make([]plan.GroupReport, 2)
	fill(reflect.ValueOf(&groups[0]).Elem(), new(0))
	groups[0].Arbitrator, groups[0].Members[1].Learner = consensus.ArbitratorEngaged, false
	groups[1].Formed, groups[1].Unanswered = true, -1
	return plan.Report{Dnode: 2, Groups: groups, Quota: plan.Quota{MaxVnodes: 9, CatalogBytes: map[id.Group]int64{2: 1 << 40, 3: 0}}}
}

func sampleResponse() mnode.ReportResponse {
	return mnode.ReportResponse{Master: id.UUID{1}, View: []byte("{}"), Others: []mnode.RelayedReport{{Ago: 1}, {Report: sampleReport()}}}
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func TestRoundTrip(t *testing.T) {
	for _, f := range []Format{JSON, Binary} {
		report := sampleReport()
		if got := must(DecodeReport(must(EncodeReport(f, report)))); !reflect.DeepEqual(got, report) {
			t.Errorf("format %d: got %+v, want %+v", f, got, report)
		}
	}
	response := sampleResponse()
	if got := must(DecodeResponse(must(EncodeResponse(response)))); !reflect.DeepEqual(got, response) {
		t.Errorf("got %+v, want %+v", got, response)
	}
}

func TestLayout(t *testing.T) {
	golden.CheckFormat(t, "replicas2.golden", appendReplicas(nil, new(sampleReport())))
	group, member := appendGroup(nil, &plan.GroupReport{}), appendMember(nil, &consensus.MemberStatus{})
	if len(group) != minGroupBytes || len(member) != minMemberBytes {
		t.Errorf("the smallest group and member have %d and %d bytes, want %d and %d", len(group), len(member), minGroupBytes, minMemberBytes)
	}
}

// A leader must never accept a part of a report, because it would consider the other replicas lost.
func TestPartialReportIsRejected(t *testing.T) {
	message := must(EncodeReport(Binary, sampleReport()))
	if json.Valid(message) {
		t.Error("a version that reads only JSON would accept a binary report")
	}
	for n := range message {
		if _, err := DecodeReport(message[:n]); err == nil {
			t.Errorf("the first %d of %d bytes were accepted", n, len(message))
		}
	}
}

// FuzzDecode checks that the groups of an accepted report can be relayed in both formats.
func FuzzDecode(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(must(EncodeReport(Binary, sampleReport())))
	f.Add(must(EncodeResponse(sampleResponse())))
	f.Fuzz(func(_ *testing.T, message []byte) {
		_, _ = DecodeResponse(message)
		if r, err := DecodeReport(message); err == nil {
			for _, format := range []Format{JSON, Binary} {
				must(DecodeReport(must(EncodeReport(format, plan.Report{Groups: r.Groups}))))
			}
		}
	})
}

func BenchmarkReportOf500Groups(b *testing.B) {
	r := sampleReport()
	r.Groups = slices.Repeat(r.Groups[:1], 500)
	for name, f := range map[string]Format{"JSON": JSON, "Binary": Binary} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				must(DecodeReport(must(EncodeReport(f, r))))
			}
		})
	}
}
