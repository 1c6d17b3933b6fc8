package arbitrator

import (
	"bytes"
	"errors"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/wal"
)

// A card is the data directory of an arbitrator that has served one cluster. It is a wal.FS that can fail.
type card struct {
	wal.FS
	t      *testing.T
	dir    string
	key    peer.Key
	active string // the path of the segment with the records

	readings int                             // how often the WAL was opened
	onRead   func(b []byte, off int64) error // if not nil, it sees the result of each read
	renames  int                             // that rename fails; zero: none
}

func newCard(t *testing.T) *card {
	c := &card{t: t, dir: t.TempDir()}
	var err error
	c.FS, err = wal.DirFS(c.dir)
	c.must(err)
	c.must(os.WriteFile(filepath.Join(c.dir, "enrol.key"), nil, 0o600))
	s, err := c.open()
	c.must(err)
	c.fill(s)
	return c
}

// fill gives s a cluster and many writes, and then cuts the power.
func (c *card) fill(s *Store) {
	op, _ := s.RegisterCluster(7, peer.VotesKeys{})
	c.must(s.write([]wal.Op{op}))
	for range 30 {
		c.must(s.write(s.Ops(Write{Seq: s.Generation() + 1})))
	}
	for did := true; did; { // a server keeps spare segments
		var err error
		did, err = s.Log().Maintain()
		c.must(err)
	}
	c.key = s.Key()

	// An orderly stop would write a summary, which makes earlier damage harmless.
	files := c.contents("")
	c.must(s.Log().Close())
	for name := range c.contents("") {
		c.must(c.FS.Remove(name))
	}

	most := 0
	for name, content := range files {
		c.must(os.WriteFile(filepath.Join(c.dir, name), []byte(content), 0o600))
		if n := bytes.Count([]byte(content), c.key[:]); n > most {
			c.active, most = filepath.Join(c.dir, name), n
		}
	}
}

func (c *card) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *card) open() (*Store, error) {
	c.readings = 0
	return directory{path: c.dir, files: c}.open(c.t.Context(), smallSegments, nil, slog.New(slog.DiscardHandler))
}

// contents returns the files of the WAL in a subdirectory.
func (c *card) contents(sub string) map[string]string {
	entries, err := os.ReadDir(filepath.Join(c.dir, sub))
	c.must(err)
	files := map[string]string{}
	for _, e := range entries {
		if wal.IsLogFile(e.Name()) {
			content, err := os.ReadFile(filepath.Join(c.dir, sub, e.Name()))
			c.must(err)
			files[e.Name()] = string(content)
		}
	}
	return files
}

// garble overwrites a part of the active segment.
func (c *card) garble(from, to int) {
	content, err := os.ReadFile(c.active)
	c.must(err)
	clear(content[from:to])
	c.must(os.WriteFile(c.active, content, 0o600))
}

func (c *card) Rename(from, to string) error {
	c.renames--
	if c.renames == 0 {
		return errors.New("the power fails")
	}
	return c.FS.Rename(from, to)
}

func (c *card) List() ([]wal.FileInfo, error) {
	c.readings++
	return c.FS.List()
}

func (c *card) Open(name string) (wal.File, error) {
	f, err := c.FS.Open(name)
	return cardFile{f, c}, err
}

type cardFile struct {
	wal.File
	card *card
}

func (f cardFile) ReadAt(b []byte, off int64) (int, error) {
	n, err := f.File.ReadAt(b, off)
	if err == nil && f.card.onRead != nil {
		err = f.card.onRead(b, off)
	}
	return n, err
}

// wantRenewal opens the card, and checks that it has a successor without votes, and keeps the files old.
func (c *card) wantRenewal(old map[string]string) *Store {
	c.t.Helper()
	s, err := c.open()
	c.must(err)
	if s.formerKey != c.key || s.Key() == c.key || len(s.Clusters()) > 0 {
		c.t.Errorf("got %v, endorsed by %v, with %d clusters; want an empty successor of %v",
			s.UUID(), s.formerKey.UUID(), len(s.Clusters()), c.key.UUID())
	}
	if !maps.Equal(c.contents(damagedDir), old) {
		c.t.Error("the old files were not kept")
	}
	_, err = os.Stat(filepath.Join(c.dir, "enrol.key"))
	c.must(err)
	return s
}

// The successor does not know the cluster, so it would send the end of CLUSTER_SILENT while the site is still down.
func TestRenewalEndsNoEarlierAlarm(t *testing.T) {
	c := newCard(t)
	uncleared, marker := filepath.Join(c.dir, "uncleared-mail"), filepath.Join(c.dir, "undelivered-mail")
	c.must(errors.Join(os.WriteFile(uncleared, nil, 0o600), os.WriteFile(marker, nil, 0o600)))

	c.garble(1024, 1536)
	c.must(c.wantRenewal(c.contents("")).Log().Close())
	if _, err := os.Stat(uncleared); err == nil {
		t.Error("the list of the alarms whose end is due has survived")
	}
	if _, err := os.Stat(marker); err != nil {
		t.Errorf("the failure of a target is forgotten: %v", err)
	}
}

func TestGarbledWALIsRenewed(t *testing.T) {
	for name, harm := range map[string]func(c *card){
		"a sector in the middle":     func(c *card) { c.garble(1024, 1536) },
		"the header and the summary": func(c *card) { c.garble(0, 2048) },
		"a truncated file":           func(c *card) { c.must(os.Truncate(c.active, 1000)) },
	} {
		t.Run(name, func(t *testing.T) {
			c := newCard(t)
			for range 2 {
				harm(c)
				c.fill(c.wantRenewal(c.contents("")))
			}

			// The successor keeps its identity.
			s, err := c.open()
			c.must(err)
			if s.Key() != c.key {
				t.Error("an intact WAL was renewed")
			}
			c.must(s.Log().Close())
		})
	}
}

// A power cut can garble the card and keep both data hosts off. Only the arbitrator can then tell anybody.
func TestRenewedArbitratorMissesItsClusters(t *testing.T) {
	c := newCard(t)
	c.garble(1024, 1536)
	store := c.wantRenewal(c.contents(""))
	defer store.Log().Close()

	for _, step := range []struct {
		name       string
		uptime     time.Duration
		change     func()
		wantSilent bool
	}{
		{"just started", 0, func() {}, false},
		{"no host has connected", time.Minute, func() {}, true},
		{"the cluster has enrolled, and was forgotten", time.Minute, func() { store.Ops(Write{Seq: 1}) }, false},
	} {
		step.change()
		s := &Server{store: store, started: time.Now().Add(-step.uptime)}
		findings := Status{Disk: Disk{State: DiskOK}, Orphaned: s.isOrphaned(nil)}.Findings()
		if isSilent := len(findings) == 1 && findings[0].Code == alarm.ClusterSilent; isSilent != step.wantSilent {
			t.Errorf("%s: findings %v", step.name, findings)
		}
	}
}

func TestInterruptedRenewalContinues(t *testing.T) {
	for n := 1; ; n++ {
		c := newCard(t)
		c.garble(1024, 1536)
		old := c.contents("")
		c.renames = n
		if s, err := c.open(); err == nil {
			c.must(s.Log().Close())
			if n <= len(old) {
				t.Errorf("%d files were moved with %d renames", len(old), n-1)
			}
			return
		}
		c.must(c.wantRenewal(old).Log().Close())
	}
}

func TestRenewalNeedsConfirmedDamage(t *testing.T) {
	// These faults strike the sector at offset 1024 of each file.
	strikes := func(b []byte, off int64) bool { return off <= 1024 && off+int64(len(b)) >= 1536 }
	for _, test := range []struct {
		name    string
		garbled bool
		fault   func(reading int, b []byte) error
		starts  bool
	}{
		{name: "garbled in one reading", starts: true, fault: func(reading int, b []byte) error {
			if reading == 1 {
				clear(b[1024:1536])
			}
			return nil
		}},
		{name: "lasting read error", fault: func(int, []byte) error { return syscall.EIO }},
		{name: "read error that ends after the second reading", fault: func(reading int, _ []byte) error {
			if reading <= 4 {
				return syscall.EIO
			}
			return nil
		}},
		{name: "read error in the search for the key", garbled: true, fault: func(reading int, _ []byte) error {
			if reading >= 4 {
				return syscall.EIO
			}
			return nil
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			c := newCard(t)
			if test.garbled {
				c.garble(1024, 1536)
			}
			old := c.contents("")
			c.onRead = func(b []byte, off int64) error {
				if !strikes(b, off) {
					return nil
				}
				return test.fault(c.readings, b)
			}

			s, err := c.open()
			if test.starts {
				c.must(err)
				if s.Key() != c.key || len(s.Clusters()) != 1 {
					t.Error("the votes were given up")
				}
				c.must(s.Log().Close())
				return
			}
			if !errors.As(err, new(*wal.DamageError)) || !maps.Equal(c.contents(""), old) {
				t.Errorf("got %v, want damage and unchanged files", err)
			}
		})
	}
}
