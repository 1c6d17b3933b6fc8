// Package doctor checks a machine for problems that would affect a cluster: name resolution,
// ports, connectivity to the other machines, clock and disk.
//
// It changes nothing, except for a small temporary file that measures disk latency.
package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/cli/status"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/keyfile"
	"github.com/tarbitrator/tarbitrator/internal/mounts"
	"github.com/tarbitrator/tarbitrator/internal/printable"
)

// A Level is the severity of a finding. Its value is the exit code that monitoring systems expect.
type Level int

// The levels, in order of increasing severity.
const (
	OK Level = iota
	Warning
	Critical
)

// Todo marks an open step of the set-up. A site may have its own solution, so Worst ignores it.
const Todo Level = -1

// String returns "todo", "ok", "warning" or "critical".
func (l Level) String() string { return [...]string{"todo", "ok", "warning", "critical"}[l-Todo] }

// MarshalText implements encoding.TextMarshaler.
func (l Level) MarshalText() ([]byte, error) { return []byte(l.String()), nil }

// A Finding is the result of one check.
type Finding struct {
	Check       string `json:"check"` // the subject: names, ports, arbitrator, clock, disk, ...
	Level       Level  `json:"level"`
	Description string `json:"description"`
	Action      string `json:"action,omitempty"` // the remedy
}

func okFinding(check, format string, args ...any) Finding {
	return Finding{Check: check, Description: fmt.Sprintf(format, args...)}
}

func warning(check, action, format string, args ...any) Finding {
	return Finding{check, Warning, fmt.Sprintf(format, args...), action}
}

func critical(check, action, format string, args ...any) Finding {
	return Finding{check, Critical, fmt.Sprintf(format, args...), action}
}

// Worst returns the highest level in list, or OK if list is empty.
func Worst(list []Finding) Level {
	worst := OK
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
		p.Wrapped(fmt.Sprintf("%-11s %-9s ", f.Check, f.Level), f.Description)
		if f.Action != "" {
			p.Wrapped(fmt.Sprintf("%-11s %-9s ", "", "action:"), f.Action)
		}
	}
	_, err := io.WriteString(out, p.String())
	return err
}

// minFreeBytes is the free disk space, in bytes, that a host with a few vgroups needs before it
// stores a row, including its reserve.
const minFreeBytes = 1 << 30

// minOpenFiles is the number of file descriptors that a host needs for connections, WAL and stores.
const minOpenFiles = 4096

// Host is the data host on this machine.
type Host struct {
	Config  conf.Config
	Cluster id.Cluster // cluster of the data directory; zero if none
	PID     int        // zero if the host is not running
	Unit    string     // the systemd unit that uses Config; empty if none does
	// StoredEnrolKey is the enrolment key that the cluster stores, or zero.
	StoredEnrolKey [keyfile.Bytes]byte
	// Status returns the host's view of its cluster. It is called only if PID is not zero.
	Status func(context.Context) (*client.Status, error)
	// SiteLinks measures the connections to other sites. It is called only if Status has several sites.
	SiteLinks func(context.Context) ([]client.SiteLink, error)
	// Query runs a statement. It is called only if the cluster is fully available.
	Query func(ctx context.Context, statement string) (*client.Rows, error)
	// CheckDefinitions tries alarms, streams and views on recent rows. It is called under the same condition.
	CheckDefinitions func(context.Context) []Finding
}

// Examine runs all checks of a data host.
func (h Host) Examine(ctx context.Context) []Finding {
	var service []Finding
	inUse := h.Config // with the arbitrators in their current roles
	if h.PID == 0 {
		stopped := warning("cluster", "systemctl enable --now tnoded, or tnode start", "tnode is not running on this machine")
		service = []Finding{ExplainStopped(ctx, h.Unit, stopped)}
	} else if s, err := h.Status(ctx); err != nil {
		service = []Finding{critical("cluster", "", "%v", err)}
	} else {
		service = slices.Concat(clusterFindings(s), h.checkAlarmRules(ctx, s), h.checkCollectors(ctx, s), checklistFindings(s.Checklist))
		if s.Service == "full" {
			service = slices.Concat(service, h.checkFutureLimit(ctx), h.CheckDefinitions(ctx))
		}
		if len(s.Sites) > 1 {
			service = slices.Concat(h.checkSiteLinks(ctx), checkSecondEp(h.Config, s), service)
		}
		for _, m := range s.Machines {
			if m.Name == "arbitrator" {
				inUse.Arbitrator = withActive(h.Config.Arbitrator, m.EndPoint)
			}
		}
	}
	return slices.Concat(checkUnits(h.Config), checkNames(ctx, inUse), h.checkNetwork(ctx, inUse.Arbitrator),
		CheckDisk(h.Config.DataDir, minFreeBytes), []Finding{checkOpenFiles(h.PID), checkZoneRules(h.PID)}, checkDataLimit(h.PID), service)
}

// checkUnits reports the durations and sizes without a unit in the configuration file.
func checkUnits(config conf.Config) (list []Finding) {
	for _, line := range conf.MissingUnits(config.FileText) {
		list = append(list, warning("settings", "add the unit in the configuration file", "%s", line))
	}
	return list
}

// checkNetwork checks the ports of this host and the connections to the other machines.
// arbitrators has the endpoint of the active arbitrator, followed by a comma and the spare's, if any.
func (h Host) checkNetwork(ctx context.Context, arbitrators string) []Finding {
	list, release := checkPorts(h.Config, h.PID != 0)
	defer release()
	keys, err := keyfile.ReadSecrets(h.Config)
	if errors.Is(err, fs.ErrPermission) { // the service gets the keys from systemd
		return append(list, warning("keys", "run this as root", "the other machines were not checked: %v", err))
	}
	if err != nil {
		return append(list, critical("keys", "correct the key file, or its path in the configuration", "tnode cannot start: %v", err))
	}
	for _, endPoint := range otherHosts(h.Config) {
		list = append(list, h.checkOtherHost(ctx, endPoint)...)
	}
	return append(list, h.checkArbitrators(ctx, arbitrators, cmp.Or(h.StoredEnrolKey, keys.Enrol))...)
}

// clusterFindings converts the status and alarms of a running host into findings.
func clusterFindings(s *client.Status) (list []Finding) {
	for _, a := range status.GroupAlarms(s.Alarms) {
		f := warning("cluster", a.Action, "%s %s: %s", a.Code, a.Object, a.Description)
		if a.Level == "critical" {
			f.Level = Critical
		}
		list = append(list, f)
	}
	if s.Service != "full" {
		list = append(list, critical("cluster", "run tnode status for details", "the cluster is not fully available"))
	}
	if len(list) == 0 {
		list = append(list, okFinding("cluster", "fully available, no alarms"))
	}
	return list
}

// checkAlarmRules warns of the alarms on values that have no target, or series with rows from the future. An alarm that is
// partial only because a series lacks a field gets no warning, because a table may well hold different kinds of devices.
func (h Host) checkAlarmRules(ctx context.Context, s *client.Status) (list []Finding) {
	if s.Service != "full" { // the statement would wait for a master
		return nil
	}
	rules, err := h.Query(ctx, "SHOW ALARM RULES")
	if err != nil {
		return []Finding{warning("values", "run SHOW ALARM RULES", "cannot list the alarms on values: %v", err)}
	}

	if unrouted := Unrouted(rules); unrouted != "" {
		list = append(list, warning("values", "tnode alerts add --alarms NAME URL", "%s", unrouted))
	}

	future := rules.Index("future_series")
	for row := range rules.Data {
		if count, _ := rules.Int(row, future); count > 0 {
			cell := func(column string) string { return rules.Text(row, rules.Index(column)) }
			list = append(list, warning("values", "", "alarm %s is %s: %s", cell("alarm"), cell("status"), cell("error")))
		}
	}
	return list
}

// maxNamedAlarms limits the alarms in a warning.
const maxNamedAlarms = 20

// Unrouted returns a warning that names the alarms without a target, or "". rules is the result of SHOW ALARM RULES.
func Unrouted(rules *client.Rows) string {
	var names []string
	targets := rules.Index("targets") // a host of the last release lacks it
	for row := range rules.Data {
		if targets >= 0 && rules.Text(row, targets) == "0" {
			names = append(names, rules.Text(row, rules.Index("alarm")))
		}
	}
	if len(names) == 0 {
		return ""
	}
	return "no target gets these alarms on values at once: " + printable.List(names, maxNamedAlarms)
}

// checklistFindings converts the cluster's checklist into findings.
func checklistFindings(steps []client.SetupStep) (list []Finding) {
	for _, step := range steps {
		f := Finding{Check: step.Name, Description: step.Text, Action: step.Command}
		if step.Command != "" {
			f.Level = Todo
		}
		if step.Warning {
			f.Level = Warning
		}
		if !step.Last.IsZero() {
			f.Description += "; " + step.Event + ": " + step.Last.Local().Format("2006-01-02 15:04 MST")
		} else if step.Event != "" {
			f.Description += "; " + step.Event + ": never"
		}
		list = append(list, f)
	}
	return list
}

// limitsOf returns the limits of process pid, or of this process if pid is 0. The limits of a
// service usually differ from those of a shell.
func limitsOf(pid int) (procfs.ProcLimits, error) {
	// Unlike /proc, prlimit(2) needs CAP_SYS_RESOURCE for a process of another user, which root lacks in
	// most containers.
	process, err := procfs.NewProc(cmp.Or(pid, os.Getpid()))
	if err != nil {
		return procfs.ProcLimits{}, err
	}
	return process.Limits()
}

// checkDataLimit says so if process pid runs under ulimit -d. The limit may be intended, so it is no warning.
func checkDataLimit(pid int) []Finding {
	limits, err := limitsOf(pid)
	if err != nil || limits.DataSize == math.MaxUint64 { // checkOpenFiles reports the error
		return nil
	}
	return []Finding{okFinding("memory", "ulimit -d is %d MiB, and tnode sizes itself by at most two thirds of that; "+
		"raise it by half to let tnode use the whole amount", limits.DataSize>>20)}
}

// checkOpenFiles checks the open file limit of process pid.
func checkOpenFiles(pid int) Finding {
	limits, err := limitsOf(pid)
	if err != nil {
		return warning("files", "", "cannot read the open file limit: %v", err)
	}
	if limits.OpenFiles < minOpenFiles-1 { // a Go program raises its soft limit to one below the hard limit
		return critical("files", "set LimitNOFILE=65536 in the service unit, or raise ulimit -n",
			"the open file limit is %d, but tnode needs %d", limits.OpenFiles, minOpenFiles)
	}
	return okFinding("files", "the open file limit is %d", limits.OpenFiles)
}

const (
	// slowSync is the fsync latency that clients notice. Each write waits for fsync on both hosts.
	slowSync = 20 * time.Millisecond
	// syncSamples is the number of fsync calls measured. The median is used.
	syncSamples = 11
)

// CheckDisk checks that the disk of the data directory dir is mounted, is not volatile and has
// minFree bytes free, and measures its fsync latency.
func CheckDisk(dir string, minFree uint64) []Finding {
	// An unmounted disk leaves an empty mount point. The checks below would then measure the disk that holds the
	// mount point.
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) || isEmptyDir(dir) {
		if at := mounts.Missing(dir); at != "" {
			return []Finding{critical("disk", "mount "+at, "%s is empty, and %s is listed in /etc/fstab but is not mounted", dir, at)}
		}
	}

	existing := dir
	for _, err := os.Stat(existing); errors.Is(err, fs.ErrNotExist) && existing != filepath.Dir(existing); _, err = os.Stat(existing) {
		existing = filepath.Dir(existing) // the first start creates the missing directories
	}

	var list []Finding
	switch storage := mounts.StorageOf(dir); storage {
	case mounts.Durable:
	case mounts.Overlay:
		list = append(list, warning("disk", mounts.VolatileAction, "%s is %v", dir, storage))
	default:
		list = append(list, critical("disk", mounts.VolatileAction, "%s is %v", dir, storage))
	}

	var stat unix.Statfs_t
	if err := unix.Statfs(existing, &stat); err != nil {
		return []Finding{critical("disk", "", "cannot read the disk usage of %s: %v", existing, err)}
	}
	free := stat.Bavail * uint64(stat.Bsize) //nolint:gosec // a size is not negative
	if free < minFree {
		list = append(list, critical("disk", "free disk space, or configure another directory",
			"%s has %d MiB free, but needs %d MiB", dir, free>>20, minFree>>20))
	}

	took, err := syncTime(existing)
	switch {
	case errors.Is(err, fs.ErrPermission) && belongsToOtherUser(existing):
		list = append(list, warning("disk", "run this as root", "%s was not tested, because it belongs to another user", existing))
	case err != nil:
		list = append(list, critical("disk", "check the owner of the directory and the kernel log (dmesg)",
			"%s is not writable: %v", existing, err))
	case took > slowSync:
		list = append(list, warning("disk", "use a disk with a power-loss-protected cache to speed up all writes",
			"fsync in %s takes %v, and every write waits for it", existing, took.Round(time.Millisecond)))
	}

	if len(list) == 0 {
		list = append(list, okFinding("disk", "%s has %.1f GiB free, and fsync takes %v",
			dir, float64(free)/(1<<30), took.Round(10*time.Microsecond)))
	}
	return list
}

// belongsToOtherUser reports whether this process runs neither as root nor as the owner of path.
func belongsToOtherUser(path string) bool {
	var stat unix.Stat_t
	user := os.Geteuid()
	return user != 0 && unix.Stat(path, &stat) == nil && int(stat.Uid) != user
}

func isEmptyDir(dir string) bool {
	entries, err := os.ReadDir(dir)
	return err == nil && len(entries) == 0
}

// syncTime returns the median time to write and fsync 4 KiB in dir.
func syncTime(dir string) (time.Duration, error) {
	f, err := os.CreateTemp(dir, ".doctor-")
	if err != nil {
		return 0, fmt.Errorf("write a file: %w", err)
	}
	defer os.Remove(f.Name())
	defer f.Close()
	var took []time.Duration
	for range syncSamples {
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
	return took[syncSamples/2], nil
}
