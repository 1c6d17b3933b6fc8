package rebuild

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func TestSeal(t *testing.T) {
	private, public, err := NewKey()
	if err != nil {
		t.Fatal(err)
	}
	other, _, err := NewKey()
	if err != nil {
		t.Fatal(err)
	}
	sealed, err := State{Name: "Plant North"}.Seal(public)
	if err != nil || bytes.Contains(sealed, []byte("North")) || bytes.Contains(sealed, []byte(public)) {
		t.Fatalf("got %q, %v", sealed, err)
	}
	if s, err := Open(sealed, "The key:\n"+strings.ToLower(private)+"\nKeep it."); err != nil || s.Name != "Plant North" {
		t.Errorf("got %+v, %v", s, err)
	}
	altered := slices.Clone(sealed)
	altered[len(altered)-1] ^= 1
	for _, c := range []struct {
		sealed    []byte
		key, want string
	}{
		{sealed, other, "does not fit"},
		{altered, private, "does not fit"},
		{sealed[:len(sealed)-1], private, "does not fit"},
		{sealed, private[:len(private)-1], "mistyped"},
	} {
		if _, err := Open(c.sealed, c.key); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %v, want %q", err, c.want)
		}
	}
	if _, err := (State{}).Seal(private); err == nil || strings.Contains(err.Error(), private) {
		t.Errorf("sealing with an invalid key: %v", err)
	}
}

// FuzzOpen also checks that a recorded State stays readable.
func FuzzOpen(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	sealed, err := os.ReadFile("testdata/v1.age")
	key, keyErr := os.ReadFile("testdata/v1.key")
	if err := errors.Join(err, keyErr); err != nil {
		f.Fatal(err)
	}
	s, err := Open(sealed, string(key))
	if err != nil {
		f.Fatal(err)
	}
	r := s.Records
	got := fmt.Sprintln(uint64(s.Cluster), s.Name, s.Host, s.Settings, s.Streams, r.Users[0].Name, r.Users[0].Super, r.Pipes[0].Name, r.ReadOnly)
	if want := "7 North { map[a:6030:dc=x] [{replica 2}] true map[tlsCAKey:[99 97]] } map[keep:40] [stream] chief true office [archive]\n"; got != want {
		f.Errorf("got %q, want %q", got, want)
	}
	f.Add(sealed)
	f.Fuzz(func(t *testing.T, b []byte) {
		if other, err := Open(b, string(key)); err == nil && !reflect.DeepEqual(other, s) {
			t.Errorf("an altered State was accepted: %+v", other)
		}
	})
}
