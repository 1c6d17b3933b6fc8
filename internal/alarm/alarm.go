// Package alarm says what an alarm is, and which there are.
//
// It finds nothing: whoever looks at a cluster hands it findings, and a Board
// makes alarms of those that last. It reads no clock and logs nothing.
package alarm

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/printable"
)

// Code is the word that an alarm is known by, in SQL, metrics, logs and the
// manual alike. docs/operate/alerts.md has a paragraph on each.
type Code string

// The codes, each with its level and with how long a finding must last to become an
// alarm. Scripts and alert rules match the names. Alarms of one level are listed in
// this order, so a cause comes before its effects.
var (
	NoMaster              = define("NO_MASTER", Critical, passing)
	CutOff                = define("CUT_OFF", Critical, passing)
	OldCopy               = define("OLD_COPY", Critical, 0)
	TwoClusters           = define("TWO_CLUSTERS", Critical, 0)
	Faulty                = define("FAULTY", Critical, 0)
	DiskFull              = define("DISK_FULL", Critical, 0)
	DiskHung              = define("DISK_HUNG", Critical, 0)
	DiskDamaged           = define("DISK_DAMAGED", Critical, 0)
	StreamStopped         = define("STREAM_STOPPED", Critical, 0)
	DropHidNewerRows      = define("DROP_HID_NEWER_ROWS", Critical, 0)
	HostOffline           = define("HOST_OFFLINE", Warning, passing)
	Async                 = define("ASYNC", Warning, passing)
	ArbitratorUnreachable = define("ARBITRATOR_UNREACHABLE", Warning, lasting)
	ArbitratorFar         = define("ARBITRATOR_FAR", Warning, lasting)
	Tainted               = define("TAINTED", Warning, selfHealed)
	WrongWitness          = define("WRONG_WITNESS", Warning, selfHealed)
	ArbitratorRefuses     = define("ARBITRATOR_REFUSES", Warning, lasting)
	ArbitratorFull        = define("ARBITRATOR_FULL", Warning, passing)
	HostRemoved           = define("HOST_REMOVED", Warning, 0)
	RemovalBlocked        = define("REMOVAL_BLOCKED", Warning, 0)
	SettingsDiffer        = define("SETTINGS_DIFFER", Warning, 0)
	CertificateBroken     = define("CERTIFICATE_BROKEN", Warning, lasting)
	CertificateExpires    = define("CERTIFICATE_EXPIRES", Warning, 0)
	ClockApart            = define("CLOCK_APART", Warning, lasting)
	ClockJump             = define("CLOCK_JUMP", Warning, lasting)
	StreamInterrupted     = define("STREAM_INTERRUPTED", Warning, restarted)
	RunwayLow             = define("RUNWAY_LOW", Warning, passing)
	DiskNearlyFull        = define("DISK_NEARLY_FULL", Warning, 0)
	CatalogNearlyFull     = define("CATALOG_NEARLY_FULL", Warning, 0)
	VnodesNearlyFull      = define("VNODES_NEARLY_FULL", Warning, 0)
	NoArbitrator          = define("NO_ARBITRATOR", Warning, 0)
	SingleReplica         = define("SINGLE_REPLICA", Warning, 0)
	DefaultPassword       = define("DEFAULT_PASSWORD", Warning, 0)
	AlertFails            = define("ALERT_FAILS", Warning, 0)
	BackupOverdue         = define("BACKUP_OVERDUE", Warning, 0)
	SyncRecover           = define("SYNC_RECOVER", Notice, lasting)
	UnverifiedClaim       = define("UNVERIFIED_CLAIM", Notice, 0)
)

// Level says how soon someone must come.
type Level uint8

// The levels, the mildest first. The zero value is none of them, so that a code
// that is missing in the table shows.
const (
	Notice   Level = iota + 1 // it heals by itself, or is not verified
	Warning                   // service is whole, the next failure may end it
	Critical                  // service or safety suffers now
)

func (l Level) String() string {
	switch l {
	case Notice:
		return "notice"
	case Warning:
		return "warning"
	case Critical:
		return "critical"
	}
	return fmt.Sprintf("level %d", uint8(l))
}

// kind is what all alarms of one code share.
type kind struct {
	code  Code
	level Level
	// after is how long it must be so before it is an alarm: what an election
	// or a restart of a program heals in passing is none.
	after time.Duration
}

const (
	passing    = 3 * time.Second  // longer than an election usually takes (Board.Election), and than a restarted host takes to come back
	selfHealed = 5 * time.Second  // longer than the cluster takes to enrol an arbitrator anew
	lasting    = 10 * time.Second // R36; two pulses of the feed
	restarted  = time.Minute      // longer than another cluster takes to restart
)

// kinds lists all codes in the order of their declaration. It does not change
// after the package is initialized.
var kinds []kind

// define adds a code to kinds and returns it.
func define(code Code, level Level, after time.Duration) Code {
	kinds = append(kinds, kind{code, level, after})
	return code
}

// rank is the place of a code in kinds.
func (c Code) rank() int { return slices.IndexFunc(kinds, func(k kind) bool { return k.code == c }) }

// kind is what the alarms of a code share; nothing for a code that is none.
func (c Code) kind() kind {
	if i := c.rank(); i >= 0 {
		return kinds[i]
	}
	return kind{}
}

// Level is that of all alarms with this code.
func (c Code) Level() Level { return c.kind().level }

// Finding is something wrong, seen at one look. Texts carry no number that
// changes by itself: an alarm that lasts reads the same all the time.
type Finding struct {
	Code   Code   `json:"code"`
	Object string `json:"object"` // what it is about: "dnode 2", "arbitrator", "database plant", ...
	What   string `json:"what"`   // one sentence without a full stop
	Next   string `json:"next"`   // what to do, likewise
}

// Limits for the texts of an alarm. The longest honest text quotes 2,000 characters
// from the sink of a pipe.
const (
	maxObjectBytes = 512
	maxTextBytes   = 4 << 10
)

// sanitized returns f with each text as one printable line of bounded length.
func (f Finding) sanitized() Finding {
	return Finding{
		Code:   Code(printable.Line(string(f.Code), maxObjectBytes)),
		Object: printable.Line(f.Object, maxObjectBytes),
		What:   printable.Line(f.What, maxTextBytes),
		Next:   printable.Line(f.Next, maxTextBytes),
	}
}

// Alarm is a finding that has lasted.
type Alarm struct {
	Finding
	Level Level
	Since time.Time // when it was first seen
}

// DiskFails reports whether the finding is a disk that is full, hangs or is damaged.
func (f Finding) DiskFails() bool {
	return f.Code == DiskFull || f.Code == DiskHung || f.Code == DiskDamaged
}

// Board remembers since when each finding has been seen, and makes an alarm of
// it once that is long enough.
//
//	not seen ──▶ seen ──── after ────▶ raised
//	    ▲          │                     │
//	    └──────────┴──── not found ──────┘
//
// Board is a pure value: it reads no clock. Its zero value is ready; its owner
// is the one goroutine that calls Step.
type Board struct {
	// Election is how long an election may take here. Having no master for less is no
	// alarm.
	Election time.Duration

	seen map[name]*seen
}

// name is what an alarm is the same by.
type name struct {
	code   Code
	object string
}

type seen struct {
	finding Finding
	since   time.Time
	raised  bool
}

// Change says that an alarm was raised or cleared.
type Change struct {
	Alarm
	Raised bool
}

// Step takes everything that is found at one look. What it returns is in the
// order of Raised. Of two findings with one name the first counts.
//
// Findings may quote users and other machines. Every alarm is created here, so Step
// removes their control characters and bounds their length.
func (b *Board) Step(now time.Time, found []Finding) []Change {
	was := b.seen
	b.seen = make(map[name]*seen, len(found))
	var changes []Change
	for _, f := range found {
		f = f.sanitized()
		n := name{f.Code, f.Object}
		if b.seen[n] != nil {
			continue
		}
		s := was[n]
		if s == nil {
			s = &seen{since: now}
		}
		s.finding = f
		b.seen[n] = s
		if !s.raised && now.Sub(s.since) >= b.after(f.Code) {
			s.raised = true
			changes = append(changes, Change{s.alarm(), true})
		}
	}
	for n, s := range was {
		if s.raised && b.seen[n] == nil {
			changes = append(changes, Change{s.alarm(), false})
		}
	}
	slices.SortFunc(changes, func(a, b Change) int { return compare(a.Alarm, b.Alarm) })
	return changes
}

// after is how long something must be so before it is an alarm.
func (b *Board) after(c Code) time.Duration {
	if c == NoMaster || c == CutOff {
		return max(c.kind().after, b.Election)
	}
	return c.kind().after
}

// Raised returns the alarms that hold, the most urgent first.
func (b *Board) Raised() []Alarm {
	list := make([]Alarm, 0, len(b.seen))
	for _, s := range b.seen {
		if s.raised {
			list = append(list, s.alarm())
		}
	}
	slices.SortFunc(list, compare)
	return list
}

func (s *seen) alarm() Alarm { return Alarm{s.finding, s.finding.Code.kind().level, s.since} }

func compare(a, b Alarm) int {
	return cmp.Or(cmp.Compare(b.Level, a.Level), cmp.Compare(a.Code.rank(), b.Code.rank()), a.Since.Compare(b.Since), cmp.Compare(a.Object, b.Object))
}
