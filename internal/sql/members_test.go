package sql

import (
	"encoding/json"
	"maps"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// FuzzMembers compares AppendMembers and JSONText with package json.
func FuzzMembers(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for _, object := range []string{
		`{"a":"b","":"","ü":"}"}`, `{"a":"b","a":"c"}`, `{"a":"b\"","\u0061b":"c"}`, `{"a":"b","c":1}`, `{"a":"b" ,"c":"d"}`,
		`{"a":{"b":"c"}}`, "{\"a\":\"\xff\"}", `{}`, `null`, `"a"`, `{"a":"b"} `, `{"a":"b"`, `{"a":"`, `{`,
	} {
		f.Add(object)
	}
	f.Fuzz(func(t *testing.T, object string) {
		got, want := map[string]string{}, map[string]string{}
		for _, m := range AppendMembers(nil, object) {
			got[m.Name] = m.Raw
		}
		if !json.Valid([]byte(object)) {
			return
		}
		var members map[string]json.RawMessage
		_ = json.Unmarshal([]byte(object), &members)
		for name, raw := range members {
			want[name] = string(raw)
			var value any
			_ = json.Unmarshal(raw, &value)
			wantText, isText := value.(string)
			if text, ok := JSONText(string(raw)); ok != isText || text != wantText {
				t.Errorf("%s: got the text %q, %t", raw, text, ok)
			}
		}
		if !maps.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", object, got, want)
		}
	})
}
