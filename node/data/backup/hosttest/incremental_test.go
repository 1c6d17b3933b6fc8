package hosttest

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	format "github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/data/backup"
	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/vtest"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/op"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

const (
	dayMillis  = 24 * 3600 * 1000
	rowsPerDay = 20_000 // more work than throttleBytes
)

// agedSite is a vgroup with a table t that has rows on each of the last days.
type agedSite struct {
	*testing.T
	*vnode.Vnode
	host    *leaderHost
	service *backup.Service
	work    int // the bytes that the last backup has read and encoded
}

func newAgedSite(t *testing.T, days int) *agedSite {
	h, _ := newService(t, 0)
	s := &agedSite{T: t, Vnode: h.vnodes[2], host: h}
	count := func(_ context.Context, work, _ int) error {
		s.work += work
		return nil
	}
	services := h.Services(0)
	s.service = backup.New(backup.Config{MaxWait: time.Minute, Throttle: count}, services.Cluster, services.Router, services.Access, slog.New(slog.DiscardHandler))
	vtest.Write(t, s, vtest.CreateSensor("t"))
	for day := range days {
		s.insert(day-days, rowsPerDay)
	}
	return s
}

// insert writes rows on a day, relative to vtest.Now.
func (s *agedSite) insert(day, rows int) {
	values := vtest.Repeated(vtest.IntColumn("n"), col.Value{Int: 1}, rows, int64(day)*dayMillis, 1000)
	vtest.Write(s.T, s.Vnode, op.Insert{Tables: []op.TableRows{{Table: "t", Rows: values}}})
}

// save returns the vgroup's part of a backup that is based on an earlier one.
func (s *agedSite) save(base format.PartSummary) format.PartSummary {
	s.Helper()
	known := format.Known{Digests: format.DigestSet{}, Versions: base.Shard.DayVersions, Days: base.Days}
	for _, d := range base.Days {
		known.Digests[d.Digest] = true
	}
	var out bytes.Buffer
	s.work = 0
	vtest.Must(s.T, s.service.Backup(s.Context(), access.Session{User: "root"}, 2, known, &out, func() {}))
	part, err := format.ReadPart(&out, func(format.Frame, format.PartSummary) error { return nil })
	vtest.Must(s.T, err)
	return part
}

// wantCurrent compares the days of a backup with those that a scan of all rows finds.
func (s *agedSite) wantCurrent(part format.PartSummary) {
	s.Helper()
	err := s.Export(s.Context(), func(ctx context.Context, from *scan.Export) error {
		all, err := from.Days(ctx, block.Ranges{block.Range{}.OrAllTime()}, func(int) error { return nil })
		var want []format.Day
		for _, d := range all {
			want = append(want, format.Day{Number: d.Number, Rows: d.Rows, Digest: format.Digest(d.Digest[:])})
		}
		if !slices.Equal(part.Days, want) {
			s.Errorf("got days %v, want %v", part.Days, want)
		}
		return err
	})
	vtest.Must(s.T, err)
}

func TestBackupReadsOnlyChangedDays(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		const days = 60
		s := newAgedSite(t, days)
		base := s.save(format.PartSummary{})
		dayWork := s.work / days
		start := func(day int64) int64 { return vtest.Now.UnixMilli() + day*dayMillis }
		keepFrom := func(day int64) {
			s.host.Exec(fmt.Sprintf("ALTER DATABASE d KEEP %dm", time.Since(time.UnixMilli(start(day)))/time.Minute-60))
		}
		for _, c := range []struct {
			name    string
			change  func()
			changed int
		}{
			{"nothing", func() {}, 0},
			{"a new day", func() { s.insert(0, rowsPerDay) }, 1},
			{"scattered late rows", func() {
				for day := -days; day < 0; day += 5 {
					s.insert(day, 1)
				}
			}, 12},
			{"DELETE of a day", func() {
				vtest.Write(t, s, op.Delete{Table: "t", Range: block.Range{From: start(-9), To: start(-8) - 11*3600_000}})
			}, 1},
			{"a short-lived table", func() {
				vtest.WriteEach(t, s, vtest.CreateSensor("typo"), vtest.InsertInto("typo", 0, 1, 1), op.Trash{Name: "typo"})
			}, 1},
			{"a shorter KEEP", func() { keepFrom(-50) }, 1},
			{"a longer KEEP", func() { keepFrom(-365) }, 11},
		} {
			c.change()
			base = s.save(base)
			if limit := (c.changed + scan.RotationDays(days)) * dayWork; s.work > limit {
				t.Errorf("%s: the backup cost %d bytes, want at most %d", c.name, s.work, limit)
			}
			s.wantCurrent(base)
		}
	})
}

// A fault could make a base claim that a changed day is unchanged.
func TestRotationCorrectsEveryDay(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		const days = 6
		s := newAgedSite(t, days)
		base := s.save(format.PartSummary{})
		for i := range base.Days {
			base.Days[i].Digest[0]++
		}
		for range days {
			base = s.save(base)
		}
		s.wantCurrent(base)
	})
}

// The rotation reads the newest day anyway, so only the older ones show that a missing day is read again.
func TestDayThatTheClientLacksIsSent(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		s := newAgedSite(t, 3)
		base := s.save(format.PartSummary{})
		for lacking, want := range base.Days {
			known := format.Known{Digests: format.DigestSet{}, Versions: base.Shard.DayVersions, Days: base.Days}
			for _, d := range base.Days {
				known.Digests[d.Digest] = d != want
			}
			var out bytes.Buffer
			vtest.Must(t, s.service.Backup(t.Context(), access.Session{User: "root"}, 2, known, &out, func() {}))
			var sent []format.Day
			for out.Len() > 0 {
				part, err := format.ReadPart(&out, func(format.Frame, format.PartSummary) error { return nil })
				vtest.Must(t, err)
				sent = append(sent, part.Day)
			}
			if !slices.Equal(sent[1:], []format.Day{want}) {
				t.Errorf("without day %d: got days %v, want %v", lacking, sent[1:], want)
			}
		}
	})
}
