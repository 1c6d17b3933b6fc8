package meta

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file defines the options of CREATE DATABASE: their defaults, their valid ranges and their
// SQL form. Options is a plain value, and no method modifies its receiver.

// MinutesPerDay converts days to the unit of Options.KeepMinutes and Options.DurationMinutes.
const MinutesPerDay = 24 * 60

// The bounds of database options (SQL reference of the manual).
const (
	// MaxReplica is the most data replicas that a group may have.
	MaxReplica = 4
	// MaxVgroups is the most vgroups of one database.
	MaxVgroups           = 1024
	minKeepMinutes       = 1
	maxKeepMinutes       = 365000 * MinutesPerDay
	maxOthers            = 64
	maxOptionBytes       = 1 << 10
	maxDatabaseNameBytes = 64
)

// Options are the properties of a database. Replica, Vgroups, KeepMinutes and Precision take
// effect. Others are only stored and shown, except for the one that RetentionBytes reads.
type Options struct {
	Replica   int      // data replicas, 1 to 4; default 1
	Vgroups   int      // 1 to 1024; default 2
	Precision string   // "ms", "us" or "ns"; default "ms"
	Strict    bool     // shown only; default true
	Others    []Option // sorted by name in the canonical form

	// ImplicitReplica is set if Replica is 1 by default rather than by request. On a cluster of
	// several hosts, such a database raises an alarm.
	ImplicitReplica bool `json:",omitempty"`

	// KeepMinutes is the age beyond which rows are rejected and deleted; default 3650 days. It is
	// not a time.Duration, because the maximum of 365000 days would overflow one.
	KeepMinutes int64
	// FirstKeepMinutes is KeepMinutes at creation, or zero if it was never altered.
	FirstKeepMinutes int64 `json:",omitempty"`
	// DurationMinutes is shown only; default 10 days.
	DurationMinutes int64
}

// An Option is a database option without a field in Options. Only wal_retention_size has an effect
// (see RetentionBytes). The others are stored and shown.
type Option struct {
	Name  string
	Value string
}

// DefaultOptions returns the options of a database created without any.
func DefaultOptions() Options {
	return Options{
		Replica: 1, Vgroups: 2, Precision: "ms", Strict: true,
		KeepMinutes: 3650 * MinutesPerDay, DurationMinutes: 10 * MinutesPerDay,
	}
}

// Other returns the value of the named option in o.Others.
func (o Options) Other(name string) (string, bool) {
	x, ok := find(o.Others, func(x Option) bool { return x.Name == name })
	return x.Value, ok
}

// Check reports the first option that is out of range.
func (o Options) Check() error {
	switch {
	case o.Replica < 1 || o.Replica > MaxReplica:
		return Errorf(errcode.Replica, "Invalid replica: REPLICA %d, want 1 to %d", o.Replica, MaxReplica)
	case o.Vgroups < 1 || o.Vgroups > MaxVgroups:
		return Errorf(errcode.Options, "Invalid database options: VGROUPS %d, want 1 to %d", o.Vgroups, MaxVgroups)
	case o.KeepMinutes < minKeepMinutes || o.KeepMinutes > maxKeepMinutes:
		return Errorf(errcode.Options, "Invalid database options: KEEP %s, want 1 minute to 365000 days", FormatMinutes(o.KeepMinutes))
	case o.Precision != "ms" && o.Precision != "us" && o.Precision != "ns":
		return Errorf(errcode.Options, "Invalid database options: PRECISION %q, want 'ms', 'us' or 'ns'", o.Precision)
	case len(o.Others) > maxOthers:
		return Errorf(errcode.Options, "Invalid database options: %d options, at most %d", len(o.Others), maxOthers)
	}

	for _, x := range o.Others {
		if len(x.Name) > maxOptionBytes || len(x.Value) > maxOptionBytes {
			return Errorf(errcode.Options, "Invalid database options: an option is longer than %d bytes", maxOptionBytes)
		}
	}
	return nil
}

// Canonical returns o in canonical form, in which equal options have equal encodings.
func (o Options) Canonical() Options {
	o.Others = slices.SortedFunc(slices.Values(o.Others), func(a, b Option) int { return strings.Compare(a.Name, b.Name) })
	return o
}

// reserved lists the system databases of the SQL dialect, where clients expect system tables.
var reserved = []string{"information_schema", "performance_schema"}

// CheckDatabaseName returns an *Error if name is reserved, empty or too long, or contains a
// forbidden character.
func CheckDatabaseName(name string) error {
	if slices.ContainsFunc(reserved, func(r string) bool { return strings.EqualFold(r, name) }) {
		return Errorf(errcode.Options, "Invalid database options: name %s is reserved", name)
	}
	if name == "" || len(name) > maxDatabaseNameBytes || strings.ContainsAny(name, "./`\x00") {
		return Errorf(errcode.Options, "Invalid database options: name %q, want 1 to %d bytes without dots, slashes or backquotes",
			name, maxDatabaseNameBytes)
	}
	return nil
}

// String formats the options in CREATE DATABASE syntax.
func (o Options) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "REPLICA %d VGROUPS %d KEEP %s DURATION %s PRECISION '%s'",
		o.Replica, o.Vgroups, FormatMinutes(o.KeepMinutes), FormatMinutes(o.DurationMinutes), o.Precision)
	for _, x := range o.Others {
		fmt.Fprintf(&b, " %s", x)
	}
	return b.String()
}

// OptionsText formats o in the syntax of CREATE DATABASE, for a backup.
func OptionsText(o Options) string {
	strict := "off"
	if o.Strict {
		strict = "on"
	}

	given := []sql.Setting{
		{Option: "replica", Ints: []int64{int64(o.Replica)}}, {Option: "vgroups", Ints: []int64{int64(o.Vgroups)}},
		{Option: "keep", Ints: []int64{o.KeepMinutes}}, {Option: "duration", Ints: []int64{o.DurationMinutes}},
		{Option: "precision", Text: o.Precision}, {Option: "strict", Text: strict},
	}
	if o.ImplicitReplica {
		given = given[1:] // the cluster that restores the backup applies its own default
	}

	parts := make([]string, 0, len(given)+len(o.Others))
	for _, s := range given {
		parts = append(parts, s.String())
	}
	for _, x := range o.Others {
		if x.Name != "quorum" || o.Replica > 1 { // REPLICA may have been lowered below QUORUM
			parts = append(parts, x.String())
		}
	}
	return strings.Join(parts, " ")
}

// String formats the option in CREATE DATABASE syntax.
func (x Option) String() string {
	if x.Name == "comment" || x.Name == "cachemodel" {
		return sql.Setting{Option: x.Name, Text: x.Value}.String()
	}
	return strings.ToUpper(x.Name) + " " + x.Value
}

// FormatMinutes formats minutes in the largest exact unit, such as 10d or 90m.
func FormatMinutes(minutes int64) string {
	switch {
	case minutes%MinutesPerDay == 0:
		return fmt.Sprintf("%dd", minutes/MinutesPerDay)
	case minutes%60 == 0:
		return fmt.Sprintf("%dh", minutes/60)
	}
	return fmt.Sprintf("%dm", minutes)
}

// TimeUnit returns Precision as the unit of the database's timestamps.
func (o Options) TimeUnit() col.Precision {
	switch o.Precision {
	case "us":
		return col.Microsecond
	case "ns":
		return col.Nanosecond
	}
	return col.Millisecond
}

// KEEP must change at the same log entry on all replicas of a vgroup. Every replica therefore
// starts with the KEEP that its database was created with, and each change is a Definition that
// passes through the log of every vgroup.

// FirstKeep returns the retention period that a vgroup uses until its log changes it.
func (o Options) FirstKeep() time.Duration { return KeepOf(cmp.Or(o.FirstKeepMinutes, o.KeepMinutes)) }

// KeepOf converts a KEEP in minutes to a Duration. On overflow it saturates, which means unlimited.
func KeepOf(minutes int64) time.Duration {
	return time.Duration(min(minutes, math.MaxInt64/int64(time.Minute))) * time.Minute
}

// OptionRetention is the name of WAL_RETENTION_SIZE in Options.Others. Its value is in KiB.
const OptionRetention = "wal_retention_size"

// The default WAL retention is the smaller of 8 GiB and a tenth of the disk. Beyond that, comparing
// rows is cheaper than shipping the log, and startup, which reads the whole WAL, takes too long.
const (
	defaultRetentionBytes = 8 << 30
	retentionDiskDivisor  = 10
)

// RetentionBytes returns how much WAL a replica may retain for pipes. diskBytes is the disk size,
// or zero if unknown. The result is math.MaxInt64 if retention is unlimited.
func (o Options) RetentionBytes(diskBytes uint64) uint64 {
	text, _ := o.Other(OptionRetention)
	kib, _ := strconv.ParseInt(text, 10, 64) // zero if unset
	switch {
	case kib < 0 || kib > math.MaxInt64>>10:
		return math.MaxInt64
	case kib > 0:
		return uint64(kib) << 10
	case diskBytes == 0:
		return defaultRetentionBytes
	}
	return min(defaultRetentionBytes, diskBytes/retentionDiskDivisor)
}
