package command_test

import (
	"bytes"
	"fmt"
	"reflect"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/commandtest"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
)

func TestEveryKindIsTestedAndRoundTrips(t *testing.T) {
	seen := map[command.Kind]bool{}
	for _, c := range commandtest.All() {
		want := command.Envelope{Request: meta.Request{Boot: 3, Seq: 4}, At: commandtest.Start, Command: c}
		b, err := want.Encode()
		if err != nil {
			t.Fatal(err)
		}
		got, err := command.DecodeEnvelope(b)
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%T: got %+v, %v, want %+v", c, got, err, want)
		}
		seen[command.KindOf(c)] = true
	}
	for k := range command.Kinds {
		if !seen[k] {
			t.Errorf("kind %d is in no test", k)
		}
	}
}

// Later versions read the log, so these encodings must never change.
func TestGoldenCommands(t *testing.T) {
	var b bytes.Buffer
	for _, c := range commandtest.All() {
		raw, err := command.Envelope{Request: meta.Request{Boot: 3, Seq: 4}, At: commandtest.Start, Command: c}.Encode()
		if err != nil {
			t.Fatal(err)
		}
		fmt.Fprintf(&b, "version %d kind %d header %x body %s\n", raw[0], raw[1], raw[2:command.HeaderBytes], raw[command.HeaderBytes:])
	}
	golden.CheckFormat(t, "commands.golden", b.Bytes())
}

// FuzzDecodeEnvelope checks that any decoded command can be encoded again and applied.
func FuzzDecodeEnvelope(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for _, c := range commandtest.All() {
		b, _ := command.Envelope{Request: meta.Request{Boot: 1, Seq: 2}, At: commandtest.Start, Command: c}.Encode()
		f.Add(b)
	}
	base := &meta.View{}
	for i, c := range commandtest.All()[:3] {
		command.Envelope{At: commandtest.Start, Command: c}.Apply(base, id.Index(i)+2, 1)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		e, err := command.DecodeEnvelope(b)
		if err != nil {
			return
		}
		again, err := e.Encode()
		if err != nil {
			t.Fatalf("decoded %+v cannot be encoded: %v", e, err)
		}
		twice, err := command.DecodeEnvelope(again)
		if err != nil || !reflect.DeepEqual(normalize(e), normalize(twice)) {
			t.Fatalf("got %+v, %v, want %+v", twice, err, e)
		}
		v := base.Clone()
		e.Apply(v, 9, 1)
		if err := v.Check(); err != nil {
			t.Fatalf("%+v violates an invariant: %v", e, err)
		}
	})
}

// normalize returns the encoding of e, for comparisons that ignore differences lost in JSON.
func normalize(e command.Envelope) string {
	b, _ := e.Encode()
	return string(b)
}
