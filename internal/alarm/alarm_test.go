package alarm

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

// A Board reports each alarm twice: when it has persisted long enough to be raised, and when it
// clears.
func TestBoard(t *testing.T) {
	unreachable := Finding{Code: ArbitratorUnreachable, Object: "arbitrator"}
	full := Finding{Code: DiskFull, Object: "dnode 1"}
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	var b Board
	for _, step := range []struct {
		second int
		found  []Finding
		want   string
		raised int
	}{
		{0, nil, "", 0},
		{1, []Finding{unreachable}, "", 0},
		{5, []Finding{unreachable}, "", 0},
		{11, []Finding{unreachable}, "raised ARBITRATOR_UNREACHABLE since 1", 1},
		{12, []Finding{unreachable, unreachable}, "", 1},
		{13, []Finding{unreachable, full}, "raised DISK_FULL since 13", 2},
		{14, []Finding{full}, "cleared ARBITRATOR_UNREACHABLE since 1", 1},
		{15, []Finding{unreachable, full}, "raised ARBITRATOR_UNREACHABLE since 1", 2},
		{16, nil, "cleared DISK_FULL since 13, cleared ARBITRATOR_UNREACHABLE since 1", 0},
		{45, nil, "", 0},
		{46, []Finding{unreachable}, "", 0}, // it was forgotten, so its delay starts again
	} {
		var changes []string
		for _, c := range b.Step(start.Add(time.Duration(step.second)*time.Second), step.found) {
			word := "cleared"
			if c.Raised {
				word = "raised"
			}
			changes = append(changes, fmt.Sprintf("%s %s since %.0f", word, c.Code, c.Since.Sub(start).Seconds()))
		}
		if got := strings.Join(changes, ", "); got != step.want {
			t.Errorf("second %d: got %q, want %q", step.second, got, step.want)
		}
		if got := b.Raised(); len(got) != step.raised {
			t.Errorf("second %d: %d alarms are raised, want %d: %v", step.second, len(got), step.raised, got)
		}
	}
}

// Alarms are sorted by level, then causes before their effects, then oldest first.
func TestOrder(t *testing.T) {
	var b Board
	now := time.Unix(1000, 0)
	b.Step(now, []Finding{{Code: DefaultPassword, Object: "user root"}})
	b.Step(now.Add(time.Second), []Finding{
		{Code: SingleReplica, Object: "cluster"}, {Code: DefaultPassword, Object: "user root"},
		{Code: DiskFull, Object: "dnode 2"}, {Code: DiskFull, Object: "dnode 1"}, {Code: Async, Object: "database d"},
	})
	b.Step(now.Add(failoverDelay+time.Second), []Finding{
		{Code: SingleReplica, Object: "cluster"}, {Code: DefaultPassword, Object: "user root"},
		{Code: DiskFull, Object: "dnode 2"}, {Code: DiskFull, Object: "dnode 1"}, {Code: Async, Object: "database d"},
	})
	var got []string
	for _, a := range b.Raised() {
		got = append(got, a.Object)
	}
	if want := []string{"dnode 1", "dnode 2", "database d", "cluster", "user root"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// The manual has a section for every alarm, and for no undefined one.
func TestEveryAlarmIsInTheManual(t *testing.T) {
	b, err := os.ReadFile("../../docs/reference/alarms.md")
	if err != nil {
		t.Fatal(err)
	}
	documented := map[Code]bool{}
	for line := range strings.Lines(string(b)) {
		if word, ok := strings.CutPrefix(strings.TrimSpace(line), "### "); ok {
			documented[Code(word)] = true
		}
	}
	for _, k := range kinds {
		if !documented[k.code] {
			t.Errorf("docs/reference/alarms.md has no paragraph ### %s", k.code)
		}
	}
	for code := range documented {
		if code.rank() < 0 {
			t.Errorf("docs/reference/alarms.md describes %s, which is not a defined alarm", code)
		}
	}
}

// A stored history may have former codes.
func TestFormerCodesContinueAsCurrentOnes(t *testing.T) {
	for former, code := range formerCodes {
		if former.Level() != Warning || code.Level() != Warning || former.Topic() != code.Topic() {
			t.Errorf("%s has the level %v and the topic %s", former, former.Level(), former.Topic())
		}
		var b Board
		found := []Finding{{Code: former, Object: "dnode 2"}}
		b.Step(time.Unix(0, 0), found)
		b.Step(time.Unix(60, 0), found)
		if raised := b.Raised(); len(raised) != 1 || raised[0].Code != code {
			t.Errorf("%s raised %v, want %s", former, raised, code)
		}
		var l Ledger
		l.Adopt([]Notified{{Code: former, Object: "dnode 2"}})
		for _, second := range []int64{60, 600} {
			if next := l.Next(time.Unix(second, 0), b.Raised()); len(next) > 0 {
				t.Errorf("%s, which was notified before an upgrade: got %v, want no alert", former, next)
			}
		}
	}
}

func TestAlarmTextIsPrintableAndBounded(t *testing.T) {
	hostile := "a\x1b[2J\n\x7f\u009b\u202e\x9b" + strings.Repeat("x", 1<<16)
	var b Board
	changes := b.Step(time.Unix(1000, 0), []Finding{{Code: PipeStopped, Object: hostile, Description: hostile, Action: hostile}})
	for _, a := range []Alarm{changes[0].Alarm, b.Raised()[0]} {
		for _, text := range []string{a.Object, a.Description, a.Action} {
			if !strings.HasPrefix(text, "a [2J    \ufffdx") || len(text) > maxTextBytes {
				t.Errorf("got %d bytes: %.30q", len(text), text)
			}
		}
	}
}

func TestFlippingFindingRaisesAlarm(t *testing.T) {
	var b Board
	for second := range 120 {
		var found []Finding
		if second%4 == 0 && second <= 60 {
			found = []Finding{{Code: NoFailover, Object: "cluster"}}
		}
		b.Step(time.Unix(int64(second), 0), found)
		if got, want := len(b.Raised()) > 0, second >= 20 && second < 90; got != want {
			t.Fatalf("second %d: raised is %t, want %t", second, got, want)
		}
	}
}

// Brief findings that are far apart raise no alarm, not even after a long one.
func TestRareFindingsDoNotAddUp(t *testing.T) {
	var b Board
	for second := range 600 {
		var found []Finding
		if second <= 60 || second%15 == 0 {
			found = []Finding{{Code: NoFailover, Object: "cluster"}}
		}
		b.Step(time.Unix(int64(second), 0), found)
		if got, want := len(b.Raised()) > 0, second >= 5 && second <= 60; got != want {
			t.Fatalf("second %d: raised is %t, want %t", second, got, want)
		}
	}
}

// An outage that begins soon after another one has its own start time.
func TestSecondOutageHasItsOwnStart(t *testing.T) {
	var b Board
	for second := range 25 {
		var found []Finding
		if second < 5 || second >= 20 {
			found = []Finding{{Code: HostOffline, Object: "dnode 2"}}
		}
		b.Step(time.Unix(int64(second), 0), found)
	}
	if got := b.Raised(); len(got) != 1 || got[0].Since.Unix() != 20 {
		t.Errorf("got %v, want one alarm since second 20", got)
	}
}

// Each letter of a script is the remedy that one check finds, and "." is a check without the finding.
// In the result, "?" is unsettledAction, "-" is absentAction, and "." means that no alarm is raised.
func TestRemedyIsShownOnlyWhileItIsTrue(t *testing.T) {
	for script, want := range map[string]string{
		"aaaaaaa.":         ".....aa.",
		"aaaaaammmbb.":     ".....a?????.",
		"aaaaaammmmmmm":    ".....a?????mm",
		"aaammmmmmm":       ".....???mm",
		"amamamamamamam":   ".....??????mam",
		"aaaaaa.a.a.a...a": ".....a.a.a.a---a",
	} {
		var b Board
		got := ""
		for second, action := range script {
			var found []Finding
			if action != '.' {
				found = []Finding{{Code: NoFailover, Object: "cluster", Action: string(action)}}
			}
			b.Step(time.Unix(int64(second), 0), found)

			shown := "."
			for _, a := range b.Raised() {
				shown = strings.NewReplacer(unsettledAction, "?", absentAction, "-").Replace(a.Action)
			}
			got += shown
		}
		if got != want {
			t.Errorf("%s: got %s, want %s", script, got, want)
		}
	}
}

// A host that resumes has only old reports of the others, so its first check finds a fault.
func TestOwnPauseRaisesNoAlarm(t *testing.T) {
	var b Board
	found := []Finding{{Code: NoFailover, Object: "cluster"}}
	b.Step(time.Unix(0, 0), found)
	b.Step(time.Unix(1, 0), nil)
	if changes := b.Step(time.Unix(21, 0), found); len(changes) > 0 {
		t.Errorf("got %v after a pause, want no alarm", changes)
	}
}
