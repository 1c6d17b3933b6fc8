package apply

import (
	"slices"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// A sender with a slow clock writes a row each second for two hours. The notes must cover its rows, and those that a
// reader gets for the last seconds must not grow with that time.
func TestNotesOfSteadySender(t *testing.T) {
	const second = hlc.Timestamp(time.Second)
	var l lateRows
	for now := int64(1); now <= 7200; now++ {
		l.add(1, Arrival{At: hlc.Timestamp(now) * second, Span: block.Range{From: now, To: now + 1}})
		l.sweep(hlc.Timestamp(now) * second)
		list := l.tables[1]
		if oldest := hlc.Timestamp(list[0].Span.From) * second; oldest > l.completeAfter+second {
			t.Fatalf("at %d s, the notes begin at %v, but claim to be complete after %v", now, oldest, l.completeAfter)
		}

		for _, age := range []int64{2, 8, 30} {
			first := slices.IndexFunc(list, func(a Arrival) bool { return a.At > hlc.Timestamp(max(now-age, 0))*second })
			if got := now - list[first].Span.From; got > 5*age || got < min(age, now)-1 {
				t.Fatalf("at %d s, a reader of the last %d s gets %d s", now, age, got)
			}
		}
	}
}

// A backlog arrives with 50 rows a second. A reader must get each row since its last visit, and few earlier ones.
func TestNotesOfBacklog(t *testing.T) {
	const step, rowsPerSecond = hlc.Timestamp(20 * time.Millisecond), 50
	var l lateRows
	for row := int64(1); row <= 600*rowsPerSecond; row++ {
		l.add(1, Arrival{At: hlc.Timestamp(row) * step, Span: block.Range{From: row, To: row + 1}})
		for _, age := range []int64{1, 2 * rowsPerSecond, 30 * rowsPerSecond} {
			seen := max(row-age, 0)
			notes := l.since(1, hlc.Timestamp(seen)*step)
			covered := notes[0].Span
			for _, n := range notes[1:] {
				if n.Span.From != covered.To {
					t.Fatalf("after row %d, the notes have a gap: %v", row, notes)
				}
				covered.To = n.Span.To
			}

			if covered.From > seen+1 || covered.To != row+1 || row-covered.From > 5*max(age, rowsPerSecond) {
				t.Fatalf("after row %d, a reader that has seen row %d gets %v", row, seen, covered)
			}
		}
	}
}

func TestNotesAreBounded(t *testing.T) {
	var l lateRows
	for table := range catalog.ObjectID(maxLateTables) {
		l.add(table, Arrival{At: 5})
	}
	if l.completeAfter != 0 {
		t.Errorf("notes within the limit are incomplete until %v", l.completeAfter)
	}

	l.add(maxLateTables, Arrival{At: 6})
	if len(l.tables) != 1 || l.completeAfter != 6 {
		t.Errorf("over the limit: %d tables, complete after %v", len(l.tables), l.completeAfter)
	}

	l.add(1, Arrival{At: 7 + hlc.Timestamp(arrivalLifetime)})
	l.sweep(7 + hlc.Timestamp(arrivalLifetime))
	if len(l.tables) != 1 {
		t.Errorf("%d tables have notes after those of one have expired", len(l.tables))
	}
}
