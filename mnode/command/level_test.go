package command

import (
	"encoding"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// Every command and every field of the metadata either states an unreleased level or is listed in
// testdata. Each list describes a supported release.
func TestEveryFieldStatesItsLevel(t *testing.T) {
	for l := level.OldestData; l <= level.Newest; l++ {
		found := fieldsOfLevel(t, l)
		list, err := os.ReadFile(listFile(levelNames[l]))
		if l == level.Newest && errors.Is(err, fs.ErrNotExist) {
			continue // it is not released yet
		}
		if err != nil {
			t.Fatal(err)
		}
		compareWithRelease(t, l, found, strings.Split(strings.TrimSpace(string(list)), "\n"))
	}
}

var levelNames = map[level.Level]string{
	level.Third: "third", level.Fourth: "fourth", level.Fifth: "fifth", level.Sixth: "sixth", level.Seventh: "seventh",
	level.Eighth: "eighth",
}

func listFile(levelName string) string { return "testdata/" + levelName + "-level" }

var recording = flag.String("record", "", "list the commands and fields of the newest level, in testdata/NAME-level")

// TestRecord writes the list of the newest level for its release. It never overwrites a list.
func TestRecord(t *testing.T) {
	if *recording == "" {
		t.Skip("without -record")
	}
	if want := levelNames[level.Newest]; *recording != want {
		t.Fatalf("levelNames calls the newest level %q", want)
	}

	f, err := os.OpenFile(listFile(*recording), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	_, err = fmt.Fprintln(f, strings.Join(fieldsOfLevel(t, level.Newest), "\n"))
	if err := errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
}

// fieldsOfLevel returns the sorted paths of the commands and fields that a level has added.
func fieldsOfLevel(t *testing.T, want level.Level) (found []string) {
	visit := func(path string, l level.Level) {
		if max(l, level.OldestData) == want {
			found = append(found, path)
		}
	}
	walkFields(t, "view", reflect.TypeFor[meta.View](), level.None, visit)
	for k, zero := range kinds {
		name := fmt.Sprintf("command %d", k)
		visit(name, commandLevels[k])
		walkFields(t, name, reflect.TypeOf(zero), commandLevels[k], visit)
	}
	slices.Sort(found)
	return found
}

func compareWithRelease(t *testing.T, want level.Level, found, released []string) {
	for _, path := range found {
		if !slices.Contains(released, path) {
			t.Errorf("%s is unknown to the release of level %d: give it a new feature level", path, want)
		}
	}
	for _, path := range released {
		if !slices.Contains(found, path) {
			t.Errorf("%s is written by a release, and must remain readable at level %d", path, want)
		}
	}
}

// walkFields calls visit with the JSON path and the required level of every field of a type. A
// field added at a later level must be omitted when empty, or older versions would stop.
func walkFields(t *testing.T, path string, of reflect.Type, since level.Level, visit func(string, level.Level)) {
	for of.Kind() == reflect.Slice || of.Kind() == reflect.Pointer {
		of = of.Elem()
	}
	if of.Kind() != reflect.Struct || hasMarshaler(of) {
		return
	}
	for i := range of.NumField() {
		f := of.Field(i)
		name, omits, _ := strings.Cut(f.Tag.Get("json"), ",")
		if name == "-" || !f.IsExported() {
			continue
		}
		if f.Anonymous {
			walkFields(t, path, f.Type, since, visit)
			continue
		}
		if name == "" {
			name = f.Name
		}
		needs := max(since, level.OfField(f))
		if needs > since && !strings.HasPrefix(omits, "omit") {
			t.Errorf("%s.%s of level %d is written when it is empty: add omitzero", path, name, needs)
		}
		if needs > level.Newest {
			t.Errorf("%s.%s has level %d, but the newest is %d", path, name, needs, level.Newest)
		}
		visit(path+"."+name, needs)
		walkFields(t, path+"."+name, f.Type, needs, visit)
	}
}

// hasMarshaler reports whether a type has a custom JSON or text encoding.
func hasMarshaler(of reflect.Type) bool {
	p := reflect.PointerTo(of)
	return p.Implements(reflect.TypeFor[json.Marshaler]()) || p.Implements(reflect.TypeFor[encoding.TextMarshaler]())
}

func TestLaterCommandRequiresItsLevel(t *testing.T) {
	commandLevels[kindOf(DropUser{})] = level.Newest
	defer delete(commandLevels, kindOf(DropUser{}))
	if got := RequiredLevel(DropUser{}); got != level.Newest {
		t.Errorf("got level %d, want %d", got, level.Newest)
	}
}

// A binary must reject commands and Views of a feature level that it does not support.
func TestNewerLevelStopsTheReplica(t *testing.T) {
	b, err := Envelope{At: t0, Command: SetLevel{Level: level.Newest + 1}}.Encode()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := DecodeEnvelope(b); !errors.Is(err, meta.ErrNewer) {
		t.Errorf("command: got %v, want ErrNewer", err)
	}
	if b, err = (Envelope{At: t0, Command: BootstrapCluster{Level: level.Newest + 1}}).Encode(); err != nil {
		t.Fatal(err)
	}
	if _, err := DecodeEnvelope(b); !errors.Is(err, meta.ErrNewer) {
		t.Errorf("first command: got %v, want ErrNewer", err)
	}
	if b, err = meta.EncodeView(&meta.View{Level: level.Newest + 1}); err != nil {
		t.Fatal(err)
	}
	if _, err := meta.DecodeView(b); !errors.Is(err, meta.ErrNewer) {
		t.Errorf("view: got %v, want ErrNewer", err)
	}
}

func TestRetiredLevelIsRefused(t *testing.T) {
	for l, want := range map[level.Level]error{level.None: nil, 1: meta.ErrOlder, level.OldestData - 1: meta.ErrOlder, level.OldestData: nil} {
		for _, c := range []Command{BootstrapCluster{Level: l}, SetLevel{Level: l}} {
			b, err := Envelope{At: t0, Command: c}.Encode()
			if err != nil {
				t.Fatal(err)
			}
			if _, err := DecodeEnvelope(b); !errors.Is(err, want) {
				t.Errorf("%T of level %d: got %v, want %v", c, l, err, want)
			}
		}
		if _, err := meta.DecodeView(fmt.Appendf(nil, `{"Level":%d}`, l)); !errors.Is(err, want) {
			t.Errorf("view of level %d: got %v, want %v", l, err, want)
		}
	}
}

// A stream that was created at level 2 keeps its retired fields at level 3.
func TestUnknownFieldIsOlderOrNewer(t *testing.T) {
	const view = `{"Databases":[{"Rollups":[{"TargetSerial":7}]}],"Level":%d}`
	for l, want := range map[level.Level]error{level.OldestData: meta.ErrOlder, level.Newest + 1: meta.ErrNewer} {
		if _, err := meta.DecodeView(fmt.Appendf(nil, view, l)); !errors.Is(err, want) {
			t.Errorf("level %d: got %v, want %v", l, err, want)
		}
	}
}

// Brokers hold messages for the client IDs of level 3, which include the cluster's ID.
func TestUpgradeKeepsTheSessionSeed(t *testing.T) {
	for first, want := range map[level.Level]id.Cluster{level.Third: 77, level.Fourth: 0} {
		v := &meta.View{Level: first, Cluster: meta.Cluster{ID: 77}}
		before := v.SessionSeed()
		SetLevel{Level: level.Newest}.apply(v, t0)
		if after := v.SessionSeed(); before != want || after != want {
			t.Errorf("from level %d: the seed is %d and then %d, want %d", first, before, after, want)
		}
	}
}
