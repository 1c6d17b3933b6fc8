package timezone

import (
	"testing"
	"time"
	_ "time/tzdata"
)

func mustLoad(t testing.TB, name string, rules Rules) *time.Location {
	t.Helper()
	zone, err := LoadWith(name, rules)
	if err != nil {
		t.Fatal(err)
	}
	return zone
}

func TestRulesCarryEveryOffset(t *testing.T) {
	for _, name := range []string{"Europe/Berlin", "Australia/Lord_Howe", "Africa/Casablanca", "Pacific/Apia", "Asia/Tokyo", "Etc/GMT+8"} {
		zone := mustLoad(t, name, nil)
		if mustLoad(t, name, RulesOf(zone)) != zone {
			t.Errorf("%s: equal rules give another zone", name)
		}
		received := mustLoad(t, "America/Lima", RulesOf(zone))
		for at := rulesFrom; at.Before(rulesTo); at = at.Add(97 * time.Hour) {
			const layout = "2006-01-02 15:04:05 MST -070000"
			if got, want := at.In(received).Format(layout), at.In(zone).Format(layout); got != want {
				t.Fatalf("%s: got %s, want %s", name, got, want)
			}
		}
		if at, differ := FirstDifference(zone, received, rulesFrom, rulesTo); differ {
			t.Errorf("%s: the rules differ at %v", name, at)
		}
	}
}

func TestFirstDifference(t *testing.T) {
	berlin, lagos := mustLoad(t, "Europe/Berlin", nil), mustLoad(t, "Africa/Lagos", nil)
	month := func(m time.Month) time.Time { return time.Date(2025, m, 1, 0, 0, 0, 0, time.UTC) }
	if at, differ := FirstDifference(lagos, berlin, month(1), month(3)); differ {
		t.Errorf("the zones differ in winter, at %v", at)
	}
	at, _ := FirstDifference(lagos, berlin, month(1), month(12))
	if want := time.Date(2025, 3, 30, 1, 0, 0, 0, time.UTC); !at.Equal(want) {
		t.Errorf("got %v, want %v", at, want)
	}
}
