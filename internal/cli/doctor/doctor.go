// Package doctor looks for what is wrong with a machine before a cluster has to suffer from
// it: names, ports, the way to the others, clock and disk.
//
// It changes nothing. To measure a disk it writes a small file and removes it.
package doctor

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/cli/screen"
	"github.com/tarbitrator/tarbitrator/internal/cli/status"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/keyfile"
	"github.com/tarbitrator/tarbitrator/internal/mounts"
)

// Level is how bad a finding is. It is an exit code as monitoring programs read it.
type Level int

// The levels, the best first.
const (
	Fine Level = iota
	Warning
	Critical
)

func (l Level) String() string { return [...]string{"ok", "warning", "critical"}[l] }

// MarshalText writes a level as a word.
func (l Level) MarshalText() ([]byte, error) { return []byte(l.String()), nil }

// Finding is what came of one check.
type Finding struct {
	Check string `json:"check"` // what was looked at: names, ports, arbitrator, clock, disk, ...
	Level Level  `json:"level"`
	What  string `json:"what"`
	Next  string `json:"next,omitempty"` // what mends it
}

func fine(check, format string, args ...any) Finding {
	return Finding{Check: check, What: fmt.Sprintf(format, args...)}
}

func warning(check, next, format string, args ...any) Finding {
	return Finding{check, Warning, fmt.Sprintf(format, args...), next}
}

func critical(check, next, format string, args ...any) Finding {
	return Finding{check, Critical, fmt.Sprintf(format, args...), next}
}

// Worst is the level of the worst finding.
func Worst(list []Finding) Level {
	worst := Fine
	for _, f := range list {
		worst = max(worst, f.Level)
	}
	return worst
}

// Print writes findings as text, or as JSON for programs.
func Print(out io.Writer, list []Finding, asJSON bool) error {
	if asJSON {
		return screen.JSON(out, list)
	}
	var p screen.Page
	for _, f := range list {
		p.Wrapped(fmt.Sprintf("%-11s %-9s ", f.Check, f.Level), f.What)
		if f.Next != "" {
			p.Wrapped(fmt.Sprintf("%-11s %-9s ", "", "next:"), f.Next)
		}
	}
	_, err := io.WriteString(out, p.String())
	return err
}

// leastRoom is what a host with a few vgroups takes before the first row, and keeps free.
const leastRoom = 1 << 30

// leastFiles is what a host needs for its connections, its log and its stores.
const leastFiles = 4096

// Host is the data host on this machine.
type Host struct {
	Config  conf.Config
	Cluster id.Cluster // that its data directory belongs to; zero: none
	PID     int        // zero: it does not run
	// Status asks the host what it knows of its cluster, if it runs.
	Status func(context.Context) (*client.Status, error)
}

// Examine runs all checks of a data host.
func (h Host) Examine(ctx context.Context) []Finding {
	var service []Finding
	if h.PID == 0 {
		service = []Finding{warning("cluster", "systemctl enable --now tnoded, or tnode start", "tnode does not run here")}
	} else if s, err := h.Status(ctx); err != nil {
		service = []Finding{critical("cluster", "", "%v", err)}
	} else {
		service = cluster(s)
		for _, m := range s.Machines {
			if m.Name == "arbitrator" { // ALTER CLUSTER may have named another than the file
				h.Config.Arbitrator = m.EndPoint
			}
		}
	}
	return slices.Concat(names(ctx, h.Config), h.network(ctx), Disk(h.Config.DataDir, leastRoom), []Finding{files(h.PID)}, service)
}

// network looks at the ports of this host and at the other machines.
func (h Host) network(ctx context.Context) []Finding {
	list, release := ports(h.Config, h.PID != 0)
	defer release()
	keys, err := keyfile.Configured(h.Config)
	if errors.Is(err, fs.ErrPermission) { // the service gets them from systemd
		return append(list, warning("keys", "run this as root", "the other machines are not asked: %v", err))
	}
	if err != nil {
		return append(list, critical("keys", "correct the file, or the line that names it", "tnode does not start with this: %v", err))
	}
	for _, endPoint := range others(h.Config) {
		list = append(list, h.otherHost(ctx, endPoint, keys.Join)...)
	}
	return append(list, h.arbitrator(ctx, keys.Enrol)...)
}

// cluster takes over what a host that runs knows itself: its alarms say what to do.
func cluster(s *client.Status) (list []Finding) {
	for _, a := range status.GroupAlarms(s.Alarms) {
		f := warning("cluster", a.Next, "%s %s: %s", a.Code, a.Object, a.What)
		if a.Level == "critical" {
			f.Level = Critical
		}
		list = append(list, f)
	}
	if s.Service != "full" {
		list = append(list, critical("cluster", "tnode status says which", "it does not serve everything"))
	}
	if len(list) == 0 {
		list = append(list, fine("cluster", "it serves everything, and has no alarm"))
	}
	return list
}

// files looks at how many files the host may open: at its own limit if it runs, as a service
// has another one than a shell.
func files(pid int) Finding {
	var limit unix.Rlimit
	if err := unix.Prlimit(pid, unix.RLIMIT_NOFILE, nil, &limit); err != nil {
		return warning("files", "", "the limit of open files can't be read: %v", err)
	}
	if limit.Cur < leastFiles && (pid != 0 || limit.Max < leastFiles) { // a program raises its own
		return critical("files", "LimitNOFILE=65536 in its service, or ulimit -n", "tnode may open %d files, and wants %d", limit.Cur, leastFiles)
	}
	return fine("files", "tnode may open %d", max(limit.Cur, limit.Max))
}

const (
	// slowSync is a write that clients feel: each of theirs waits for one on both hosts.
	slowSync = 20 * time.Millisecond
	// syncs are tried, of which the middle one counts.
	syncs = 11
)

// Disk looks at the disk of a data directory: is it the right one, has it room, and how long
// does it take until a write is safe?
func Disk(dir string, least uint64) []Finding {
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) || empty(dir) {
		if at := mounts.Missing(dir); at != "" {
			return []Finding{critical("disk", "mount "+at, "%s is empty, and the disk that /etc/fstab has at %s is not mounted", dir, at)}
		}
	}
	there := dir
	for _, err := os.Stat(there); errors.Is(err, fs.ErrNotExist) && there != filepath.Dir(there); _, err = os.Stat(there) {
		there = filepath.Dir(there) // the first start makes the rest
	}
	var list []Finding
	var room unix.Statfs_t
	if err := unix.Statfs(there, &room); err != nil {
		return []Finding{critical("disk", "", "%s can't be looked at: %v", there, err)}
	}
	free := room.Bavail * uint64(room.Bsize) //nolint:gosec // a size is not negative
	if free < least {
		list = append(list, critical("disk", "make room, or set another directory", "%s has %d MB free, and wants %d", dir, free>>20, least>>20))
	}
	took, err := syncTime(there)
	switch {
	case err != nil:
		list = append(list, critical("disk", "look at the owner of the directory, and at the log of the kernel (dmesg)", "%s takes no file: %v", there, err))
	case took > slowSync:
		list = append(list, warning("disk", "a disk with a cache that survives a power cut makes all writes faster",
			"a write to %s is safe after %v, and every statement waits for that", there, took.Round(time.Millisecond)))
	}
	if len(list) == 0 {
		list = append(list, fine("disk", "%s has %.1f GB free, and a write is safe after %v", dir, float64(free)/(1<<30), took.Round(10*time.Microsecond)))
	}
	return list
}

func empty(dir string) bool {
	entries, err := os.ReadDir(dir)
	return err == nil && len(entries) == 0
}

// syncTime is how long a small write takes until the disk has it.
func syncTime(dir string) (time.Duration, error) {
	f, err := os.CreateTemp(dir, ".doctor-")
	if err != nil {
		return 0, fmt.Errorf("write a file: %w", err)
	}
	defer os.Remove(f.Name())
	defer f.Close()
	var took []time.Duration
	for range syncs {
		began := time.Now()
		if _, err := f.Write(make([]byte, 4096)); err != nil {
			return 0, fmt.Errorf("write a file: %w", err)
		}
		if err := f.Sync(); err != nil {
			return 0, fmt.Errorf("sync a file: %w", err)
		}
		took = append(took, time.Since(began))
	}
	slices.Sort(took)
	return took[syncs/2], nil
}

// Round trips to the arbitrator.
const (
	slowArbitrator = 250 * time.Millisecond // a change of master takes a second longer
	farArbitrator  = time.Second            // elections wait no longer for its vote
)

// arbitrator looks whether there is one that can help.
func (h Host) arbitrator(ctx context.Context, enrolKey peer.Secret) []Finding {
	c := h.Config
	if c.Arbitrator == "" {
		if h.PID == 0 && len(others(c)) == 1 { // one that runs counts its replicas: NO_ARBITRATOR
			return []Finding{critical("arbitrator", "install tarbitrator on a third machine: tnode init --arbitrator HOST ... on both hosts",
				"none is configured: when one of two hosts dies the other stops serving")}
		}
		return nil
	}
	at := lookupFirst(ctx, hostOf(c.Arbitrator))
	if OnThisMachine(ctx, c.Arbitrator) || loopback(at) && OnThisMachine(ctx, c.EndPoint()) {
		return []Finding{SharedMachine(c.EndPoint())}
	}
	for _, endPoint := range others(c) {
		if at != nil && !loopback(at) && at.Equal(lookupFirst(ctx, hostOf(endPoint))) {
			return []Finding{SharedMachine(endPoint)}
		}
	}
	took, err := roundTrip(ctx, c.Arbitrator)
	if err != nil {
		return []Finding{unreachable("arbitrator", c.Arbitrator, "tarbitrator", err)}
	}
	if took > farArbitrator {
		return []Finding{critical("arbitrator", "move it nearer: docs/operate/arbitrator.md",
			"a round trip to %s takes %v, and elections wait %v for it", c.Arbitrator, took.Round(time.Millisecond), farArbitrator)}
	}
	return []Finding{h.askArbitrator(ctx, enrolKey, took)}
}

// askArbitrator asks what a host asks before it bootstraps a cluster, which enrols nothing.
func (h Host) askArbitrator(ctx context.Context, enrolKey peer.Secret, took time.Duration) Finding {
	at := h.Config.Arbitrator
	var answer struct{ Witness string }
	switch err := call(ctx, at, enrolKey, "cluster.lookup", map[string]string{"end_point": h.Config.EndPoint()}, &answer); {
	case errors.Is(err, peer.ErrNeedsKey), errors.Is(err, peer.ErrOtherKey):
		return Finding{"keys", h.keyLevel(), "this host and the arbitrator at " + at + " do not have the same enrolment key", "give enrolKey here and --enrol-key there the same file"}
	case err != nil:
		return critical("arbitrator", "correct arbitrator in the configuration, or type tarbitrator doctor there", "%s does not answer as an arbitrator: %v", at, err)
	case answer.Witness == "":
		return critical("arbitrator", "correct arbitrator in the configuration", "%s is a data host, not an arbitrator", at)
	case took > slowArbitrator:
		return warning("arbitrator", "put it nearer, if there is a choice",
			"a round trip to %s takes %v: a change of master takes four times that on top of the usual", at, took.Round(time.Millisecond))
	}
	return fine("arbitrator", "%s answers, %v away", at, took.Round(10*time.Microsecond))
}

// OnThisMachine reports whether an end point leads to any address of this machine. Loopback
// addresses don't count: a cluster on them is meant to be on one machine.
func OnThisMachine(ctx context.Context, endPoint string) bool {
	at := lookupFirst(ctx, hostOf(endPoint))
	return at != nil && !loopback(at) && isOwn(at)
}

// SharedMachine is the finding that the arbitrator fails together with a data host.
func SharedMachine(dataHost string) Finding {
	return critical("arbitrator", "move it to a third machine: docs/operate/replace-the-arbitrator.md",
		"it runs on the machine of data host %s: when that one dies two of three are gone, and nothing serves", hostOf(dataHost))
}
