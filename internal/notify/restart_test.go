package notify

import (
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/checkfile"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
)

// An alarm that was sent before a stop of both hosts gets one end, and only if it has ended.
func TestAlarmEndsAcrossRestart(t *testing.T) {
	// A phase lasts for some time with one leader, or none.
	type phase struct {
		restart bool // both hosts restart first
		leader  id.Host
		active  bool
		lasts   time.Duration
	}
	raised := phase{leader: 1, active: true, lasts: time.Minute}
	healthy := phase{restart: true, leader: 2, lasts: 3 * time.Minute}

	for _, test := range []struct {
		name   string
		code   alarm.Code
		phases []phase
		want   string
	}{
		{"it ends while the hosts are off", alarm.HostOffline, []phase{raised, healthy, healthy}, "raised cleared"},
		{"it ends just before the stop", alarm.PipeInterrupted, []phase{raised, {leader: 1, lasts: 14 * time.Second}, healthy}, "raised cleared"},
		{"its end was sent", alarm.HostOffline, []phase{raised, {leader: 1, lasts: time.Minute}, healthy}, "raised cleared"},
		{"the power fails twice", alarm.HostOffline, []phase{raised, {restart: true, leader: 1, lasts: 9 * time.Second}, healthy}, "raised cleared"},
		{"the leader had changed", alarm.DiskFull, []phase{raised, {leader: 2, active: true, lasts: time.Minute}, healthy}, "raised cleared"},
		{"each host has sent it", alarm.NoMaster, []phase{{active: true, lasts: time.Minute}, healthy}, "raised raised cleared cleared"},
		{"the switch is late", alarm.HostOffline, []phase{raised, {restart: true, lasts: 10 * time.Minute}}, "raised"},
		{"a restart forgets its evidence", alarm.SiteCritical, []phase{raised, healthy}, "raised"},
		{
			"it returns after its long delay", alarm.HostDown,
			[]phase{raised, {restart: true, leader: 1, lasts: 15 * time.Minute}, raised, {leader: 1, lasts: 5 * time.Minute}},
			"raised raised cleared",
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			command, received := writeAlertScript(t, `printf '%s ' "$ALERT_STATE" >>"$out"`)
			dirs := []string{t.TempDir(), t.TempDir()}
			synctest.Test(t, func(t *testing.T) {
				var p *notifierPair
				var stops []func()
				for i, phase := range test.phases {
					if i == 0 || phase.restart {
						for _, stop := range stops {
							stop()
						}
						p = &notifierPair{}
						stops = []func(){p.start(t, 1, dirs[0], command), p.start(t, 2, dirs[1], command)}
					}

					if phase.active {
						p.set(phase.leader, test.code)
					} else {
						p.set(phase.leader)
					}
					time.Sleep(phase.lasts)
				}
			})

			if got := received(); got != test.want {
				t.Errorf("got %q, want %q", got, test.want)
			}
			for _, dir := range dirs {
				if files, _ := os.ReadDir(dir); len(files) > 0 && strings.HasSuffix(test.want, "cleared") {
					t.Errorf("files are left: %v", files)
				}
			}
		})
	}
}

func TestUnclearedFormat(t *testing.T) {
	n := &Notifier{Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler)}
	c := newCourier(n, Target{Command: "notify"})
	want := []alarm.Notified{{
		Code: alarm.HostOffline, Object: "dnode 2", Title: "dnode 2 (b:6030)", Since: time.Date(2027, 1, 3, 4, 5, 6, 0, time.UTC),
	}}
	c.save(false, want)
	content, err := os.ReadFile(c.unclearedPath())
	if err != nil {
		t.Fatal(err)
	}

	if err := os.WriteFile(c.unclearedPath(), golden.CheckFormat(t, "uncleared.golden", content), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := newCourier(n, c.target).listUncleared(); !slices.Equal(got, want) {
		t.Errorf("read %+v, want %+v", got, want)
	}
}

// FuzzUncleared checks that no saved list keeps a new alarm from being sent.
func FuzzUncleared(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte(`[{"Code":"HOST_OFFLINE","Object":"dnode 2","Since":"2027-01-03T04:05:06Z","Title":"dnode 2 (b:6030)"}]`))
	f.Fuzz(func(t *testing.T, content []byte) {
		n := &Notifier{Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler)}
		c := newCourier(n, Target{Command: "notify"})
		if err := os.WriteFile(c.unclearedPath(), checkfile.Encode(unclearedMagic, content), 0o600); err != nil {
			t.Fatal(err)
		}
		c.load()

		for _, sent := range c.listUncleared() {
			if c.clusterLedger.IsNotified(sent.Alarm()) || c.localLedger.IsNotified(sent.Alarm()) {
				t.Errorf("%+v counts as sent", sent)
			}
		}
	})
}
