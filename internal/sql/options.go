package sql

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file parses and validates the options of CREATE DATABASE and ALTER DATABASE. The options
// table drives the parser, the defaults and the manual. Most options are accepted only for
// compatibility with TDengine. The end of the file skips TDengine's storage options for databases,
// tables and columns.

// DatabaseOptions holds the options that define the layout and retention of a database, or that are
// checked against each other. The other options, including WAL_RETENTION_SIZE, exist only as a
// Setting.
type DatabaseOptions struct {
	Replica         int64         // default 1
	Quorum          int64         // no effect, only checked against Replica; default 1
	Strict          string        // no effect, only shown; default on
	DurationMinutes int64         // no effect on storage, only shown and checked against KEEP; default 10 days
	KeepMinutes     [3]int64      // KEEP a,b,c; only the last sets the retention; default 3650 days each
	Precision       col.Precision // default ms
	VGroups         int64         // default 2
}

// set stores the value of s, if d has a field for it.
func (d *DatabaseOptions) set(s Setting) {
	switch s.Option {
	case "replica":
		d.Replica = s.Ints[0]
	case "quorum":
		d.Quorum = s.Ints[0]
	case "strict":
		d.Strict = s.Text
	case "duration":
		d.DurationMinutes = s.Ints[0]
	case "keep":
		for i := range d.KeepMinutes {
			d.KeepMinutes[i] = s.Ints[min(i, len(s.Ints)-1)]
		}
	case "precision":
		// The offsets 0, 3 and 6 give the three Precision values.
		d.Precision = col.Precision(strings.Index("ms us ns", s.Text) / 3)
	case "vgroups":
		d.VGroups = s.Ints[0]
	}
}

// setField stores the value of given, and reports whether s has a field for it.
func (s *CreateDatabase) setField(given Setting) bool {
	switch given.Option {
	case "degrade":
		s.DegradeAfter = time.Duration(given.Ints[0])
	case "max_silence":
		s.MaxSilence = time.Duration(given.Ints[0])
	case "max_backfill":
		s.MaxBackfill = time.Duration(given.Ints[0])
	case "default_policy":
		s.DefaultPolicy = given.Text
	case "changes":
		s.Changes.Off = given.Ints[0] == 0
	case "disk_percent":
		s.Changes.DiskPercent = int(given.Ints[0])
	case "readonly":
		s.ReadOnly = given.Ints[0] == 1
	case "replicate":
		s.NoReplicate = given.Ints[0] == 0
	default:
		return false
	}
	return true
}

// MaxReplica is the maximum number of replicas of a database.
const MaxReplica = 4

// Setting is one database option and its value, as given in a statement.
type Setting struct {
	Option string  // the option's canonical name, in lower case
	Ints   []int64 // a numeric value, in minutes for formSpan, a time.Duration for formSeconds; only KEEP has several, up to three
	Text   string  // the value of an option that takes a string
}

const day = 24 * 60 // in minutes

// valueForm is the syntax of an option's value.
type valueForm uint8

const (
	formInt     valueForm = iota
	formText              // a string; must be one of option.choices, if that is set
	formSpan              // a number of days, or a number with the unit m, h or d
	formSeconds           // whole seconds with a unit, or a keyword of option.choices; DEFAULT is zero
)

// DegradeNever is the value of DEGRADE NEVER.
const DegradeNever time.Duration = math.MaxInt64

// option describes a database option: its names, its syntax, its range and its default.
type option struct {
	names       string // space-separated: the canonical name, then aliases
	form        valueForm
	min, max    int64  // the range of a numeric option; in minutes for formSpan
	defaultInt  int64  // the default of a numeric option
	choices     string // the valid strings, space-separated; empty allows any
	defaultText string // the default of a formText option
	fixed       bool   // cannot be changed after CREATE DATABASE
}

const maxIntOption = math.MaxInt32

// options lists the options of CREATE DATABASE, in display order.
var options = []option{
	{names: "replica", min: 1, max: MaxReplica, defaultInt: 1},
	{names: "quorum", min: 1, max: 2, defaultInt: 1},
	{names: "strict", form: formText, choices: "on off", defaultText: "on"},
	{names: "duration days", form: formSpan, fixed: true, min: 1, max: 3650 * day, defaultInt: 10 * day},
	{names: "keep", form: formSpan, min: 1, max: 365_000 * day, defaultInt: 3650 * day},
	{names: "precision", form: formText, fixed: true, choices: "ms us ns", defaultText: "ms"},
	{names: "wal_level wal", max: 2, defaultInt: 1},
	{names: "wal_fsync_period fsync", max: 180_000, defaultInt: 3000},
	{names: "wal_retention_period", min: -1, max: maxIntOption, defaultInt: 3600},
	{names: "wal_retention_size", min: -1, max: math.MaxInt64},
	{names: "vgroups", min: 1, max: 1024, defaultInt: 2},
	{names: "degrade", form: formSeconds, choices: "never default"},
	{names: "readonly", max: 1},
	{names: "max_silence", form: formSeconds, choices: "default"},
	{names: "max_backfill", form: formSeconds, choices: "default"},
	{names: "default_policy", form: formText},
	{names: "replicate", max: 1, defaultInt: 1},
	{names: "changes", max: 1, defaultInt: 1},
	{names: "disk_percent", min: 1, max: 100, defaultInt: DefaultDiskPercent},
	{names: "cache", max: maxIntOption, defaultInt: 16},
	{names: "blocks", max: maxIntOption, defaultInt: 6},
	{names: "buffer", max: maxIntOption, defaultInt: 256},
	{names: "pages", max: maxIntOption, defaultInt: 256},
	{names: "pagesize", max: maxIntOption, defaultInt: 4},
	{names: "cachemodel", form: formText, choices: "none last_row last_value both", defaultText: "none"},
	{names: "cachesize", max: maxIntOption, defaultInt: 1},
	{names: "cachelast", max: 3},
	{names: "comp", max: 2, defaultInt: 2},
	{names: "minrows", max: maxIntOption, defaultInt: 100},
	{names: "maxrows", max: maxIntOption, defaultInt: 4096},
	{names: "stt_trigger", max: maxIntOption, defaultInt: 2},
	{names: "single_stable", max: 1},
	{names: "table_prefix", min: -191, max: 191},
	{names: "table_suffix", min: -191, max: 191},
	{names: "tsdb_pagesize", max: maxIntOption, defaultInt: 4},
	{names: "schemaless", max: 1},
	{names: "comment", form: formText},
}

// optionsByName maps every name and alias to its option.
var optionsByName = func() map[string]*option {
	m := map[string]*option{}
	for i := range options {
		for _, name := range strings.Fields(options[i].names) {
			m[name] = &options[i]
		}
	}
	return m
}()

// name returns the canonical name of o.
func (o *option) name() string {
	first, _, _ := strings.Cut(o.names, " ")
	return first
}

// defaultSetting returns the value that o has unless a statement gives another.
func (o *option) defaultSetting() Setting {
	return Setting{Option: o.name(), Ints: []int64{o.defaultInt}, Text: o.defaultText}
}

// DefaultOptions returns the options of a CREATE DATABASE that gives none.
func DefaultOptions() (d DatabaseOptions) {
	for _, o := range options {
		d.set(o.defaultSetting())
	}
	return d
}

// settings parses a list of database options, and appends them to given. Each may appear at most once.
func (p *parser) settings(given []Setting) []Setting {
	for p.tok.kind == word && !p.is("restored") && !p.is("unrecorded") {
		if p.skipDatabaseOption() {
			continue
		}
		written := fold(p.tok.text)
		o := optionsByName[written]
		if o == nil {
			p.unsupported("the database option ", []string{"dnodes", "retentions"})
			p.unexpected()
			return nil
		}
		if slices.ContainsFunc(given, func(s Setting) bool { return s.Option == o.name() }) {
			p.fail(errorf(errcode.DatabaseOpt, "Invalid database option: %s appears twice", o.name()))
			return nil
		}
		p.advance()
		given = append(given, p.setting(o, written))
	}
	return given
}

// setting parses the value of o. written is the option name that the statement used.
func (p *parser) setting(o *option, written string) Setting {
	s := Setting{Option: o.name()}
	switch {
	case o.form == formInt:
		s.Ints = []int64{p.optionInt(o)}
	case o.form == formSeconds:
		s.Ints = []int64{int64(p.seconds(o))}
	case o.form == formText:
		s.Text = p.utf8Lit()
		if o.name() == "default_policy" && len(s.Text) > MaxName {
			p.fail(errorf(errcode.DatabaseOpt, "Invalid database option: %s has more than %d bytes", written, MaxName))
		}

		if o.choices == "" {
			break
		}
		s.Text = fold(s.Text)
		if !slices.Contains(strings.Fields(o.choices), s.Text) {
			p.fail(errorf(errcode.DatabaseOpt, "Invalid database option: %s '%s': must be one of %s", written, clip(s.Text), o.choices))
		}
	case o.name() == "keep":
		s.Ints = []int64{p.minutes(o, written)}
		for len(s.Ints) < 3 && p.acceptSymbol(",") {
			s.Ints = append(s.Ints, p.minutes(o, written))
		}
	default:
		s.Ints = []int64{p.minutes(o, written)}
	}
	return s
}

func (p *parser) optionInt(o *option) int64 {
	minus := p.acceptSymbol("-")
	if p.tok.kind != integer {
		p.unexpected()
		return 0
	}
	written := p.tok.text
	v := p.number(minus)
	if p.err == nil && (v.Type != col.TypeBigInt || v.Int < o.min || v.Int > o.max) {
		if minus {
			written = "-" + written
		}
		p.fail(errorf(errcode.DatabaseOpt, "Invalid database option: %s %s: must be %d to %d", o.name(), clip(written), o.min, o.max))
	}
	return v.Int
}

// seconds parses a value of formSeconds.
func (p *parser) seconds(o *option) time.Duration {
	if p.accept("default") {
		return 0
	}
	if strings.Contains(o.choices, "never") && p.accept("never") {
		return DegradeNever
	}
	return p.wholeSeconds(strings.ToUpper(o.name()), o.keywords())
}

// keywords formats the choices of an option of formSeconds.
func (o *option) keywords() string { return strings.ToUpper(strings.ReplaceAll(o.choices, " ", ", ")) }

// wholeSeconds parses a positive duration. An error names the option, and the keywords that it also accepts.
func (p *parser) wholeSeconds(option, keywords string) time.Duration {
	if p.tok.kind == integer {
		p.fail(errorf(errcode.Syntax, "syntax error near %q: %s needs %s or a time with a unit, such as 15s or 7d",
			clip(p.tok.text), option, keywords))
	}
	d := p.duration()
	length, _ := d.Fixed() // zero for months and years
	valid := length >= time.Second && length%time.Second == 0
	if !valid && p.err == nil {
		p.fail(errorf(errcode.OutOfRange, "Value out of range: %s %s, want %s or whole seconds, such as 15s", option, d, keywords))
	}
	return length
}

// FormatDegrade formats the value of the option DEGRADE, MAX_SILENCE or MAX_BACKFILL.
func FormatDegrade(after time.Duration) string {
	switch after {
	case 0:
		return "DEFAULT"
	case DegradeNever:
		return "NEVER"
	}
	return fmt.Sprintf("%ds", after/time.Second)
}

// minutes parses a number of days, or a number with the unit m, h or d, and returns it in minutes.
func (p *parser) minutes(o *option, written string) int64 {
	value := p.tok.text
	n := int64(-1)
	switch {
	case p.tok.kind == integer:
		if v := p.number(false); v.Type == col.TypeBigInt && v.Int <= o.max {
			n = v.Int * day
		}
	case p.tok.kind == span && written != "days":
		p.refuseCapitalM()
		last := len(value) - 1
		// Duration cannot be used here: 365,000 days overflow 64 bits of nanoseconds.
		if v, err := strconv.ParseUint(value[:last], 10, 40); err == nil {
			switch value[last] | 0x20 {
			case 'm':
				n = int64(v)
			case 'h':
				n = int64(v) * 60
			case 'd':
				n = int64(v) * day
			}
		}
		p.advance()
	default:
		p.unexpected()
		return 0
	}

	if p.err == nil && (n < o.min || n > o.max) {
		p.fail(errorf(errcode.DatabaseOpt, "Invalid database option: %s %s: must be %s to %s",
			written, clip(value), formatMinutes(o.min), formatMinutes(o.max)))
	}
	return n
}

// formatMinutes formats n minutes as an option value, in days if possible.
func formatMinutes(n int64) string {
	if n%day == 0 {
		return fmt.Sprintf("%dd", n/day)
	}
	return fmt.Sprintf("%dm", n)
}

// applySettings calls Apply and records its error in the parser.
func (p *parser) applySettings(base DatabaseOptions, given []Setting) DatabaseOptions {
	o, err := Apply(base, given)
	p.check(err)
	return o
}

// Apply returns base with the given settings applied. It returns an error if a setting is unknown
// or if the resulting options are inconsistent.
func Apply(base DatabaseOptions, given []Setting) (DatabaseOptions, error) {
	for _, s := range given {
		o := optionsByName[s.Option]
		if o == nil || o.form != formText && len(s.Ints) == 0 {
			return base, errorf(errcode.DatabaseOpt, "Invalid database option: %s", clip(s.Option))
		}
		base.set(s)
	}
	keep := base.KeepMinutes
	if keep[1] < keep[0] || keep[2] < keep[1] {
		return base, errorf(errcode.DatabaseOpt,
			"Invalid database option: keep %s: each level must be at least as long as the previous one", formatKeep(keep))
	}
	if !hasOption(given, "duration") {
		base.DurationMinutes = min(base.DurationMinutes, keep[0])
	}
	if keep[0] < base.DurationMinutes {
		return base, errorf(errcode.DatabaseOpt, "Invalid database option: keep %s: must be at least duration %s",
			formatKeep(keep), formatMinutes(base.DurationMinutes))
	}
	// Without REPLICA, the count comes from the server's configuration, so the server checks again.
	if hasOption(given, "replica") && base.Quorum > base.Replica {
		return base, errorf(errcode.DatabaseOpt, "Invalid database option: quorum %d: must be at most replica %d",
			base.Quorum, base.Replica)
	}
	return base, nil
}

// HasOption reports whether the statement itself sets option, named as in Setting.
func (s *CreateDatabase) HasOption(option string) bool { return hasOption(s.Given, option) }

func hasOption(given []Setting, option string) bool {
	return slices.ContainsFunc(given, func(s Setting) bool { return s.Option == option })
}

func formatKeep(keep [3]int64) string {
	return formatMinutes(keep[0]) + "," + formatMinutes(keep[1]) + "," + formatMinutes(keep[2])
}

// String returns the setting in CREATE DATABASE syntax.
func (s Setting) String() string {
	o := optionsByName[s.Option]
	name := strings.ToUpper(s.Option)
	switch o.form {
	case formText:
		return name + " " + col.Quote(s.Text)
	case formSeconds:
		return name + " " + FormatDegrade(time.Duration(s.Ints[0]))
	case formSpan:
		parts := make([]string, len(s.Ints))
		for i, n := range s.Ints {
			parts[i] = formatMinutes(n)
		}
		return name + " " + strings.Join(parts, ",")
	}
	return fmt.Sprintf("%s %d", name, s.Ints[0])
}

// The following functions parse the storage options that TDengine prints in SHOW CREATE, so that
// its output runs here unchanged. An option that only tunes TDengine's storage engine
// is discarded. An option that would delete or encrypt data is refused, unless it is
// switched off.

// ignoredDatabaseOptions take one or more numbers or durations, separated by commas.
var ignoredDatabaseOptions = []string{
	"keep_time_offset", "wal_roll_period", "wal_segment_size",
	"compact_interval", "compact_time_range", "compact_time_offset",
	"s3_chunksize", "s3_chunkpages", "s3_keeplocal", "s3_compact",
	"ss_chunkpages", "ss_keeplocal", "ss_compact",
}

// errDiscardingUpdate refuses the mode of TDengine 2.x in which the first row of a timestamp wins.
// In its modes 1 and 2 the last row wins, as it does here.
var errDiscardingUpdate = errorf(errcode.DatabaseOpt, "Invalid database option: UPDATE 0 discards a row whose timestamp exists, "+
	"but here such a row always replaces the columns that it names; "+
	"remove the option, and check that no writer relies on the first row being kept")

// skipDatabaseOption skips one option that has no effect, and reports whether there was one.
func (p *parser) skipDatabaseOption() bool {
	p.unsupported("database option ", []string{"retentions"})
	if p.accept("encrypt_algorithm") {
		if fold(p.stringLit()) != "none" {
			p.fail(errorf(errcode.NotSupported, "ENCRYPT_ALGORITHM is not supported in this version: leave it out and encrypt the disk"))
		}
		return true
	}
	if p.accept("update") {
		if p.optionInt(&option{names: "update", max: 2}) == 0 {
			p.fail(errDiscardingUpdate)
		}
		return true
	}
	if !slices.ContainsFunc(ignoredDatabaseOptions, p.is) {
		return false
	}
	p.advance()
	for more := true; more; more = p.acceptSymbol(",") {
		if p.acceptSymbol("-"); p.tok.kind != integer && p.tok.kind != span {
			p.unexpected()
		}
		p.advance()
	}
	return true
}

// skipColumnOptions skips the compression settings after the type of a column.
func (p *parser) skipColumnOptions() {
	for p.accept("encode") || p.accept("compress") || p.accept("level") {
		p.stringLit()
	}
}

// MaxTTLDays is the largest TTL of a table, as in TDengine.
const MaxTTLDays = math.MaxInt32

var errStableTTL = errorf(errcode.NotSupported, "TTL of a super table is not supported in this version: set it on the child tables")

// TTLClause returns the option TTL with a leading space, or nothing for zero.
func TTLClause(days uint32) string { return when(days != 0, fmt.Sprint(" TTL ", days)) }

// tableOptions parses the options after the columns or tags of a table, and ignores all but TTL. The name
// of the next table can also appear here, so a word is treated as an option only if a value follows it.
func (p *parser) tableOptions() (ttlDays uint32, hasTTL bool) {
	for slices.ContainsFunc([]string{"comment", "sma", "ttl", "keep"}, p.is) {
		before, name := p.mark(), fold(p.tok.text)
		p.advance()
		switch {
		case name == "comment" && p.tok.kind == text:
			p.advance()
		case name == "sma" && p.isSymbol("("):
			p.columnIdents()
		case name == "ttl" && p.tok.kind == integer:
			ttlDays = uint32(p.uint(MaxTTLDays))
			hasTTL = true
		case name == "keep" && (p.tok.kind == integer || p.tok.kind == span):
			if p.tok.text != "0" {
				p.fail(errorf(errcode.NotSupported,
					"table option %s is not supported in this version: leave it out and set KEEP on the database", before.tok.text))
			}
			p.advance()
		default:
			p.reset(before)
			return ttlDays, hasTTL
		}
	}
	return ttlDays, hasTTL
}

// KeepMinutes returns the longest KEEP value of s, or zero unless KEEP is its only option.
func (s *AlterDatabase) KeepMinutes() int64 {
	if len(s.Given) != 1 || s.Given[0].Option != "keep" {
		return 0
	}
	return slices.Max(s.Given[0].Ints)
}

// AlterOption returns the statement that sets one numeric option. See Setting for its name and unit.
func AlterOption(database, option string, value int64) *AlterDatabase {
	return &AlterDatabase{Name: database, Given: []Setting{{Option: option, Ints: []int64{value}}}}
}
