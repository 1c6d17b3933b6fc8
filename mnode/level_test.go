package mnode

import (
	"bytes"
	"context"
	"encoding"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/test/golden"
)

// Every command and every field of the metadata either states its level or is
// listed in testdata/first-level. Until the first release, go test -golden
// updates that list. After it, a new entry needs a new level instead.
func TestEveryFieldStatesItsLevel(t *testing.T) {
	var unleveled []string
	visit := func(path string, l level.Level) {
		if l <= level.First {
			unleveled = append(unleveled, path)
		}
	}
	walkFields(t, "view", reflect.TypeFor[View](), level.None, visit)
	for k, zero := range kinds {
		name := fmt.Sprintf("command %d", k)
		visit(name, commandLevels[k])
		walkFields(t, name, reflect.TypeOf(zero), commandLevels[k], visit)
	}
	slices.Sort(unleveled)
	golden.Check(t, "first-level", []byte(strings.Join(unleveled, "\n")+"\n"))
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
	commandLevels[kindOf(DropUser{})] = level.First
	defer delete(commandLevels, kindOf(DropUser{}))
	if got := requiredLevel(DropUser{}); got != level.First {
		t.Errorf("got level %d, want %d", got, level.First)
	}
}

// readableExecutor is a flakyExecutor whose reads succeed.
type readableExecutor struct{ flakyExecutor }

func (*readableExecutor) Read(context.Context, id.Group) error { return nil }

// A command above the cluster's feature level is not proposed, and a host below that level is not
// admitted.
func TestFeatureLevelIsEnforced(t *testing.T) {
	m := openTest(t, t.TempDir())
	applyAll(t, m, 2, BootstrapCluster{Cluster: 7, Name: "plant", EndPoint: "a:6030", UUID: uuidA, RootHash: testHash}, CreateDnode{EndPoint: "b:6030"})
	m.LeaderChanged(2, uuidA, true)
	out := &readableExecutor{}
	log := new(bytes.Buffer)
	s := NewMaster(MasterConfig{Self: uuidA, NumOfMnodes: 1, Interval: time.Second}, m, out, slog.New(slog.NewTextHandler(log, nil)))
	s.requiredLevel = func(Command) level.Level { return level.First }
	exec := func() Result {
		r, _ := s.Exec(t.Context(), Request{}, DropUser{Name: "u"}) // the executor's error is irrelevant here
		return r
	}
	if r := exec(); !errors.Is(r.Error(), &Error{Code: CodeConflict}) || len(out.proposed) > 0 {
		t.Errorf("at level 0: got %v and %d proposals, want a refusal", r.Error(), len(out.proposed))
	}
	if got := requiredLevel(SetLevel{Level: level.Newest}); got != level.None {
		t.Errorf("SetLevel requires level %d, so the level could never be raised", got)
	}
	applyAll(t, m, 4, SetLevel{Level: level.First})
	if exec(); len(out.proposed) != 1 {
		t.Error("the level has risen, and the command is not proposed")
	}
	if _, _, err := s.Join(t.Context(), "b:6030", uuidB, true, level.None); !errors.Is(err, &Error{Code: CodeRefused}) {
		t.Errorf("join with an older binary: got %v, want a refusal", err)
	}
	report := Report{Dnode: 1, UUID: uuidA, EndPoint: "a:6030"}
	if _, err := s.Report(report); !errors.Is(err, &Error{Code: CodeRefused}) {
		t.Errorf("report with an older binary: got %v, want a refusal", err)
	}
	if r := s.DnodeProblems(); len(r) == 0 || r[0].Reason != outdatedBinaryReason {
		t.Errorf("got the problems %+v, want an outdated binary", r)
	}
	report.Level = level.First
	if _, err := s.Report(report); err != nil || len(s.DnodeProblems()) > 0 && s.DnodeProblems()[0].Dnode == 1 {
		t.Errorf("after the upgrade: got %v and %+v", err, s.DnodeProblems())
	}
	if n := strings.Count(log.String(), outdatedBinaryReason); n != 2 {
		t.Errorf("the log names %d hosts, want each of 2 once:\n%s", n, log)
	}
}

// A binary must reject commands and Views of a feature level that it does not support.
func TestNewerLevelStopsTheReplica(t *testing.T) {
	b, err := Envelope{At: t0, Command: SetLevel{Level: level.Newest + 1}}.Encode()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := DecodeEnvelope(b); !errors.Is(err, ErrNewer) {
		t.Errorf("command: got %v, want ErrNewer", err)
	}
	if b, err = (Envelope{At: t0, Command: BootstrapCluster{Level: level.Newest + 1}}).Encode(); err != nil {
		t.Fatal(err)
	}
	if _, err := DecodeEnvelope(b); !errors.Is(err, ErrNewer) {
		t.Errorf("first command: got %v, want ErrNewer", err)
	}
	if b, err = EncodeView(&View{Level: level.Newest + 1}); err != nil {
		t.Fatal(err)
	}
	if _, err := DecodeView(b); !errors.Is(err, ErrNewer) {
		t.Errorf("view: got %v, want ErrNewer", err)
	}
}
