package meta

import (
	"encoding/json"
	"reflect"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// Every field of a View, including any that is added later, must survive the encoding used for
// checkpoints and snapshots.
func TestEveryViewFieldRoundTrips(t *testing.T) {
	want := new(View)
	fill(t, reflect.ValueOf(want).Elem(), "View")
	b, err := EncodeView(want)
	if err != nil {
		t.Fatal(err)
	}
	got := new(View)
	if err := DecodeStrict(b, got); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
}

// fill sets every part of v to a nonzero value.
func fill(t *testing.T, v reflect.Value, name string) {
	t.Helper()
	if at, ok := v.Addr().Interface().(*time.Time); ok {
		*at = t0
		return
	}
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			field := v.Type().Field(i)
			if !field.IsExported() {
				t.Fatalf("%s.%s is unexported, so checkpoints omit it", name, field.Name)
			}
			fill(t, v.Field(i), name+"."+field.Name)
		}
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		fill(t, v.Index(0), name+"[]")
	case reflect.Map:
		key, value := reflect.New(v.Type().Key()).Elem(), reflect.New(v.Type().Elem()).Elem()
		fill(t, key, name+"[]")
		fill(t, value, name+"[]")
		v.Set(reflect.MakeMap(v.Type()))
		v.SetMapIndex(key, value)
	case reflect.Array:
		for i := range v.Len() {
			fill(t, v.Index(i), name+"[]")
		}
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		fill(t, v.Elem(), name)
	case reflect.String:
		v.SetString("x")
	case reflect.Bool:
		v.SetBool(true)
	case reflect.Int, reflect.Int64:
		v.SetInt(1)
	case reflect.Uint8, reflect.Uint16, reflect.Uint32, reflect.Uint64:
		v.SetUint(1)
	default:
		t.Fatalf("%s is a %s: add a case for that kind to fill", name, v.Kind())
	}
}

// FuzzSQL checks that any bytes survive JSON, and that any text is decoded or refused.
func FuzzSQL(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add("site = 'Z\xfcrich' OR site = '東京'")
	f.Fuzz(func(t *testing.T, text string) {
		var got SQL
		_ = got.UnmarshalText([]byte(text)) // must not panic
		encoded, err := json.Marshal(SQL(text))
		if err == nil {
			err = json.Unmarshal(encoded, &got)
		}
		if err != nil || got != SQL(text) {
			t.Errorf("got %q, %v, want %q", got, err, text)
		}
	})
}

// FuzzParseLabels checks that parsed labels round-trip through String.
func FuzzParseLabels(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for text, want := range map[string]string{"": "", " DC = b ,rack=7": "rack=7,dc=b", "rak=7": "refused", "rack=1,rack=2": "refused", "rack=": "refused"} {
		if got, err := ParseLabels(text); (err != nil) != (want == "refused") || err == nil && got.String() != want {
			f.Errorf("%q: got %q, %v; want %s", text, got, err, want)
		}
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		labels, _ := ParseLabels(text)
		if again, err := ParseLabels(labels.String()); err != nil || again != labels {
			t.Errorf("%q parsed as %+v, but round-trips to %+v, %v", text, labels, again, err)
		}
	})
}

// FuzzViewRoundTrip checks that the encoding of any decoded View is accepted again.
func FuzzViewRoundTrip(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte(`{"Dnodes":[{"ID":1}],"NextDnode":2,"Groups":[{"ID":1}],"NextGroup":2}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		v, err := DecodeView(b)
		if err != nil {
			return
		}
		if b, err = EncodeView(v); err != nil {
			return // package time decodes some zone offsets that it cannot encode
		}
		if _, err := DecodeView(b); err != nil {
			t.Errorf("%s: %v", b, err)
		}
	})
}
