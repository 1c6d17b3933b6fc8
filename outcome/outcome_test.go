package outcome

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/vnode/fault"
)

// allErrors returns every error in the table, with sample values for the typed errors.
func allErrors() []error {
	all := []error{
		&consensus.NotLeaderError{Group: 3, Leader: id.UUID{1}},
		&NoMasterError{Group: 3, Err: consensus.ErrNoGroup},
		&NoMasterError{Group: 3, CutOff: true, Err: consensus.ErrNoGroup},
		&meta.Error{Code: errcode.NoDatabase, Text: "Database not exist"},
		&sql.Error{Code: errcode.Syntax, Text: "syntax error"},
		&sql.Error{Code: 0x0917, Text: "no memory now"},
		errors.New("anything else"),
	}
	for _, r := range table {
		if r.err != nil {
			all = append(all, r.err)
		}
	}
	return all
}

// Exactly these errors have an unknown outcome. Omitting one could run a statement twice, and adding
// one would keep a client waiting for an outcome that is already known.
func TestWhatMayHaveTakenEffect(t *testing.T) {
	unknown := []error{consensus.ErrUnknownOutcome, peer.ErrBroken, context.Canceled, context.DeadlineExceeded}
	for _, err := range allErrors() {
		if got, want := MayHaveTakenEffect(fmt.Errorf("insert: %w", err)), slices.Contains(unknown, err); got != want {
			t.Errorf("%v: may be done: %v, want %v", err, got, want)
		}
		if !MayHaveTakenEffect(fmt.Errorf("%w: %w", err, consensus.ErrUnknownOutcome)) {
			t.Errorf("%v hides that the outcome is unknown", err)
		}
	}
	if MayHaveTakenEffect(nil) {
		t.Error("MayHaveTakenEffect(nil) = true, want false")
	}
}

// An error keeps its Outcome on the calling host, or degrades to Unknown.
func TestOutcomeSurvivesEncoding(t *testing.T) {
	for _, err := range allErrors() {
		_, got := Decode(3, Encode(nil, fmt.Errorf("insert: %w", err)))
		if was, is := Of(err), Of(got); is != was && is != Unknown {
			t.Errorf("%v (%s) arrives as %v (%s)", err, was, got, is)
		}
	}
}

// The Go client retries a statement for exactly the codes whose Outcome allows a retry.
func TestClientRetriesMatchOutcomes(t *testing.T) {
	for _, r := range table {
		e := client.Error{Code: int(r.code)}
		if repeats := ofCode(r.code) != Refused; e.Temporary() != repeats {
			t.Errorf("0x%04X is %s, but the client's Temporary() = %v", r.code, ofCode(r.code), e.Temporary())
		}
	}
}

func TestCodesOfABadDisk(t *testing.T) {
	for err, want := range map[error]uint16{fault.ErrDamaged: 0x0104, fault.ErrDiskFailure: 0x0020} {
		_, arrived := Decode(3, Encode(nil, err))
		if got, _ := Describe(arrived); got != want {
			t.Errorf("%v: got 0x%04X, want 0x%04X", err, got, want)
		}
	}
}

// The reply numbers must not change, because hosts with older versions use them.
func TestRepliesKeepTheirNumbers(t *testing.T) {
	leader := id.UUID{1}
	for _, c := range []struct {
		err, arrives error
		number       byte
	}{
		{&consensus.NotLeaderError{Group: 3, Leader: leader}, &consensus.NotLeaderError{Group: 3, Leader: leader}, 1},
		{consensus.ErrLost, consensus.ErrLost, 2},
		{consensus.ErrUnknownOutcome, consensus.ErrUnknownOutcome, 3},
		{context.Canceled, consensus.ErrUnknownOutcome, 3}, // the host is shutting down
		{consensus.ErrBusy, consensus.ErrBusy, 4},
		{consensus.ErrStopped, ErrNotRun, 5},
		{&meta.Error{Code: 0x0388, Text: "no such database"}, &CodedError{Code: 0x0388}, 6},
		{errors.New("anything else"), nil, 7},
		{consensus.ErrDiskFull, consensus.ErrDiskFull, 8},
	} {
		reply := Encode(nil, c.err)
		_, got := Decode(3, reply)
		var from, to *consensus.NotLeaderError
		same := errors.Is(got, c.arrives) || errors.As(c.arrives, &to) && errors.As(got, &from) && *from == *to
		if reply[0] != c.number || got == nil || c.arrives != nil && !same {
			t.Errorf("%v: got reply %d, %v, want %d, %v", c.err, reply[0], got, c.number, c.arrives)
		}
	}
	if body, err := Decode(3, Encode([]byte("rows"), nil)); err != nil || string(body) != "rows" {
		t.Errorf("got %q, %v, want rows", body, err)
	}
}

// FuzzDecode checks that a reply decodes as success if and only if it starts with replyDone.
func FuzzDecode(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte{})
	f.Add(Encode([]byte("x"), nil))
	f.Add(Encode(nil, &CodedError{Code: 1, Text: "x"}))
	f.Fuzz(func(t *testing.T, b []byte) {
		_, err := Decode(1, b)
		if (err == nil) != (len(b) > 0 && b[0] == byte(replyDone)) {
			t.Fatalf("%x: got %v", b, err)
		}
	})
}

func TestUnknownOutcomeNamesDegrade(t *testing.T) {
	err := &NoMasterError{Group: 3, Err: errors.Join(consensus.ErrUnknownOutcome, consensus.ErrOneCopy)}
	if code, text := Describe(err); code != client.CodeUnknownOutcome || !strings.Contains(text, "DEGRADE DEFAULT") {
		t.Errorf("got 0x%04X, %s", code, text)
	}
}

// A client treats an error without a code as final, so every other outcome needs one.
func TestOnlyRefusalsLackACode(t *testing.T) {
	for _, r := range table {
		if r.err != nil && r.code == 0 && r.outcome != Refused {
			t.Errorf("%q has no code", r.err)
		}
	}
}
