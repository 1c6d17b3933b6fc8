package arbitrator

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// TestDiskInStatus pins the strings in /status, which scripts and other versions parse.
func TestDiskInStatus(t *testing.T) {
	for text, disk := range map[string]Disk{
		`"ok"`:                    {State: DiskOK},
		`"full"`:                  {State: DiskFull},
		`"full and stuck for 3s"`: {State: DiskStuck, For: 3 * time.Second},
		`"hung for 600ms"`:        {State: DiskHung, For: 600 * time.Millisecond},
	} {
		if got, err := json.Marshal(disk); err != nil || string(got) != text {
			t.Errorf("write %#v: got %s, %v, want %s", disk, got, err, text)
		}
		var got Disk
		if err := json.Unmarshal([]byte(text), &got); err != nil || got != disk {
			t.Errorf("read %s: got %#v, %v, want %#v", text, got, err, disk)
		}
	}
	got := Disk{State: DiskOK}
	if err := json.Unmarshal([]byte(`"read-only for now"`), &got); err != nil || got != (Disk{}) {
		t.Errorf("a state of a later version: got %#v, %v, want unknown", got, err)
	}
}

// FuzzDisk checks that every accepted text survives a round trip.
func FuzzDisk(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte("full and stuck for 3s"))
	f.Add([]byte("hung for ever"))
	f.Fuzz(func(t *testing.T, text []byte) {
		var first, again Disk
		if first.UnmarshalText(text) != nil {
			return
		}
		if err := again.UnmarshalText([]byte(first.String())); err != nil || again != first {
			t.Errorf("%q: got %#v, %v, want %#v", text, again, err, first)
		}
	})
}
