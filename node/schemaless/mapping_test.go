package schemaless

import (
	"fmt"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// The mapping of names is part of the data format.
func TestMappingOfNames(t *testing.T) {
	const child = "t_0123456789abcdef0123456789abcdef"
	columns, tags := []col.Column{{Name: "_ts"}, {Name: "v"}, {Name: "a_dot_b"}}, []col.Column{{Name: "k"}}
	for i, c := range []struct {
		got  any
		want string
	}{
		{SuperTableNames("cpu"), "[cpu]"},
		{SuperTableNames("a.b"), "[a.b a_dot_b]"},
		{SuperTableNames("metrics"), "[metrics metrics__influx]"},
		{SuperTableNames(child)[0] == child, "false"},
		{FieldColumns([]string{"v", "k", "_ts", "_tag_null", "a.b", "c.d", "tbname"}, columns, tags), "[v k__field _ts__field _tag_null__field a_dot_b c.d tbname_]"},
		{TagColumns([]string{"k", "v"}, columns, tags), "[k v__tag]"},
		{[]string{KeyOf("v__tag"), KeyOf("metrics__influx"), KeyOf("a_dot_b__field"), KeyOf("tbname_"), KeyOf("a__b")}, "[v metrics a.b tbname a__b]"},
		{[]string{LabelName("_ts__tag", columns), LabelName("w__tag", columns), LabelName("v", columns)}, "[_ts w__tag v]"},
		{[]bool{IsRemoteWriteName("metrics"), IsRemoteWriteName("metrics__remote_write"), IsRemoteWriteName("metrics__influx")}, "[true true false]"},
		{PolicyDatabase("plant", "one-year"), "plant_one_year"},
	} {
		if got := fmt.Sprint(c.got); got != c.want {
			t.Errorf("case %d: got %s, want %s", i, got, c.want)
		}
	}
}

func TestLimitsOfAPoint(t *testing.T) {
	protocol := &Protocol{ParseSeries: func(string) (Series, error) { return Series{SuperTable: "m"}, nil }}
	for _, excess := range []int{0, 1} {
		if _, err := newSeries(protocol, make([]byte, maxKeyBytes+excess)); (err == nil) != (excess == 0) {
			t.Errorf("a key %d bytes above the limit: got %v", excess, err)
		}
		fields := []Field{{Key: []byte("a")}, {Key: []byte("b"), Type: col.TypeVarchar, Text: make([]byte, maxPointBytes-2+excess)}}
		_, err := chunkPool.New().(*chunk).layoutOf(fields)
		if kept := storableFields(fields); (err == nil) != (excess == 0) || len(kept) != 2-excess {
			t.Errorf("fields %d bytes above the limit: got %v, and %d are kept", excess, err, len(kept))
		}
	}
}
