package sql

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file holds the statements that manage pipes, which replicate databases to another cluster
// (the sink), and the forms of ALTER DATABASE that concern replication. Each has its type, parser,
// String method and permissions here. A statement may contain the sink's password, so errors and
// String must never include it.

// MaxPipeName is the maximum length of a pipe name, in bytes.
const MaxPipeName = 64

type (
	// CreatePipe is CREATE PIPE name [WITH SOURCE (...)] WITH SINK (...).
	CreatePipe struct {
		Name        string
		IfNotExists bool
		Source      PipeSource
		Sink        PipeSink
	}

	// AlterPipe is ALTER PIPE name with at least one of ADD DATABASE or ADD ALL DATABASES, MODIFY SOURCE and
	// MODIFY SINK.
	AlterPipe struct {
		Name   string
		Add    []string
		AddAll bool
		Source PipeSource // Source.Databases is never set
		Sink   PipeSink
	}

	// SwitchPipe is {START | STOP} PIPE name [DATABASE db, ...].
	SwitchPipe struct {
		Name      string
		Stop      bool
		Databases []string // empty means all databases of the pipe
	}

	// DropPipe is DROP PIPE name.
	DropPipe struct {
		Name     string
		IfExists bool
	}

	// RepairPipe is REPAIR PIPE name. It compares all rows and sends those that the sink lacks.
	RepairPipe struct{ Name string }

	// SkipPipe is SKIP PIPE name TASK 'vgroup-index'. It omits log entries that the sink refused.
	SkipPipe struct {
		Name          string
		Vgroup, Index uint64
	}

	// SetSchemaOwner is ALTER DATABASE db SCHEMA OWNER LOCAL. It makes this cluster the one that
	// may drop and rename the columns and tags of a replicated database.
	SetSchemaOwner struct{ Database string }
)

// createPipe parses the rest of CREATE PIPE.
func (p *parser) createPipe() Statement {
	p.secret = true
	s := &CreatePipe{IfNotExists: p.accept("if", "not", "exists")}
	s.Name = p.ident(MaxPipeName)
	if p.accept("with", "source") {
		s.Source = p.pipeSource(p.pipeKeys(keyDatabases, keyForwarding, keyUsers, keyRemovals))
	}
	p.expect("with", "sink")
	s.Sink = p.pipeSink()
	if len(s.Sink.Hosts) == 0 {
		p.fail(errorf(errcode.Invalid, "Invalid parameters: name a host of the other cluster: WITH SINK ('%s'='host:%d')",
			keyURLs, httpPort))
	}
	return s
}

// alterPipe parses the rest of ALTER PIPE.
func (p *parser) alterPipe() Statement {
	p.secret = true
	s := &AlterPipe{Name: p.ident(MaxPipeName)}
	switch {
	case p.accept("add", "database"):
		s.Add = p.databases()
	case p.accept("add", "all", "databases"):
		s.AddAll = true
	}
	modifiesSource := p.accept("modify", "source")
	if modifiesSource {
		s.Source = p.pipeSource(p.pipeKeys(keyForwarding, keyUsers, keyRemovals))
	}
	if p.accept("modify", "sink") {
		s.Sink = p.pipeSink()
		if s.Sink.String() == "" {
			p.fail(errorf(errcode.Invalid, "Invalid parameters: MODIFY SINK names nothing to change"))
		}
	} else if s.Add == nil && !s.AddAll && !modifiesSource {
		p.unexpected()
	}
	if s.Source.Removals != nil || s.Sink.Suffix != "" {
		p.fail(errorf(errcode.Invalid, "Invalid parameters: '%s' and '%s' cannot be changed: DROP the pipe and CREATE it again",
			keyRemovals, keySuffix))
	}
	return s
}

// switchPipe parses the rest of START PIPE or STOP PIPE.
func (p *parser) switchPipe(stop bool) Statement {
	s := &SwitchPipe{Name: p.ident(MaxPipeName), Stop: stop}
	if p.accept("database") {
		s.Databases = p.databases()
	}
	return s
}

// skipPipe parses the rest of SKIP PIPE.
func (p *parser) skipPipe() Statement {
	name := p.ident(MaxPipeName)
	p.expect("task")
	before, after, _ := strings.Cut(p.stringLit(), "-")
	vgroup, badVgroup := strconv.ParseUint(before, 10, 64)
	index, badIndex := strconv.ParseUint(after, 10, 64)
	if badVgroup != nil || badIndex != nil {
		p.fail(errorf(errcode.Invalid, "Invalid parameters: name the task as in SHOW REPLICATION TASKS, such as '2-938'"))
	}
	return &SkipPipe{Name: name, Vgroup: vgroup, Index: index}
}

// PipeMetricsRetention is how long hosts retain the history of pipe metrics. It is the longest
// duration that SHOW REPLICATION METRICS LAST accepts.
const PipeMetricsRetention = 24 * time.Hour

// lastSpan parses [LAST duration].
func (p *parser) lastSpan() Duration {
	if !p.accept("last") {
		return Duration{}
	}
	d := p.duration()
	if length, _ := d.Fixed(); length < time.Second || length > PipeMetricsRetention {
		p.fail(errorf(errcode.OutOfRange,
			"Value out of range: LAST takes 1s to 1d; without it, the totals since the hosts started are shown"))
	}
	return d
}

// databases parses a comma-separated list of database names.
func (p *parser) databases() []string {
	return commaList(p, func() string { return p.ident(MaxDatabaseName) })
}

// String implements Statement.
func (s *CreatePipe) String() string {
	source := s.Source.String()
	return "CREATE PIPE " + when(s.IfNotExists, "IF NOT EXISTS ") + quoteName(s.Name) +
		when(source != "", " WITH SOURCE ("+source+")") + " WITH SINK (" + s.Sink.String() + ")"
}

// String implements Statement.
func (s *AlterPipe) String() string {
	source, sink := s.Source.String(), s.Sink.String()
	return "ALTER PIPE " + quoteName(s.Name) +
		when(s.Add != nil, " ADD DATABASE "+joinNames(s.Add)) + when(s.AddAll, " ADD ALL DATABASES") +
		when(source != "", " MODIFY SOURCE ("+source+")") + when(sink != "", " MODIFY SINK ("+sink+")")
}

// String implements Statement.
func (s *SwitchPipe) String() string {
	return when(s.Stop, "STOP") + when(!s.Stop, "START") + " PIPE " + quoteName(s.Name) +
		when(len(s.Databases) > 0, " DATABASE "+joinNames(s.Databases))
}

// String implements Statement.
func (s *DropPipe) String() string {
	return "DROP PIPE " + when(s.IfExists, "IF EXISTS ") + quoteName(s.Name)
}

// String implements Statement.
func (s *RepairPipe) String() string { return "REPAIR PIPE " + quoteName(s.Name) }

// String implements Statement.
func (s *SkipPipe) String() string {
	return fmt.Sprintf("SKIP PIPE %s TASK '%d-%d'", quoteName(s.Name), s.Vgroup, s.Index)
}

// String implements Statement.
func (s *SetSchemaOwner) String() string {
	return "ALTER DATABASE " + quoteName(s.Database) + " SCHEMA OWNER LOCAL"
}

// Permissions implements Statement.
func (*CreatePipe) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*AlterPipe) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*SwitchPipe) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*DropPipe) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*RepairPipe) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*SkipPipe) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*SetSchemaOwner) Permissions() []Permission { return superUserOnly }

var pipeAccount = regexp.MustCompile(`^pipe_[0-9a-f]{12}_[0-9a-f]{4}$`)

// PipeAccountPrefix returns the name prefix of the accounts that tnode pipe start creates on the
// sink for one pipe of one source cluster. A full name is the prefix and four hexadecimal digits.
func PipeAccountPrefix(cluster, pipe string) string {
	sum := sha256.Sum256([]byte(cluster + "/" + pipe))
	return fmt.Sprintf("pipe_%x_", sum[:6])
}

// IsPipeAccount reports whether name has the form described at PipeAccountPrefix. Such accounts are
// local to one cluster: pipes do not copy them, and tnode pipe check does not compare them.
func IsPipeAccount(name string) bool { return pipeAccount.MatchString(name) }

// The keys of WITH SOURCE and WITH SINK. Errors do not quote their values, because a value could be
// a misplaced password.
const (
	keyDatabases  = "source.databases"
	keyForwarding = "source.forwarding-pipe-requests"
	keyUsers      = "source.users"
	keyRemovals   = "source.removals"

	keyURLs     = "sink.node-urls"
	keyIP       = "sink.ip"
	keyPort     = "sink.port"
	keyUser     = "sink.user"
	keyPassword = "sink.password"
	keyCA       = "sink.ssl.ca"
	keyMerge    = "sink.merge"
	keySuffix   = "sink.suffix"
	keyInterval = "sink.interval"
	keyPlugin   = "sink" // ignored; accepted because scripts for other products set it
)

// The default ports of a data host, for clients and for the other hosts of its cluster.
const httpPort, peerPort = 6041, 6030

// PipeSource holds the source options of a pipe statement, which select the data to replicate. A
// field is nil if the statement omits it.
type PipeSource struct {
	Databases  []string // empty means all databases
	Forwarding *bool    // also replicate rows received from another pipe
	Users      *bool    // also replicate users and grants
	Removals   *bool    // also replicate DELETE, DROP and RENAME
}

// PipeSink holds the sink options of a pipe statement, which specify how to connect to the other
// cluster. A field is empty or nil if the statement omits it.
type PipeSink struct {
	Hosts          []string // host:port, prefixed with http:// or https:// if a scheme was given
	User, Password string
	CA             *string
	Merge          *bool          // also feed a database that has an unrelated source
	Suffix         string         // appended to the name of each database at the sink
	Interval       *time.Duration // how long rows wait to be sent together; zero for no wait
}

// validSuffix matches the values of sink.suffix. They need no quotes in a name.
var validSuffix = regexp.MustCompile(`^[a-z0-9_]{0,32}$`)

// IsPipeSuffix reports whether text is a valid value of the option sink.suffix.
func IsPipeSuffix(text string) bool { return validSuffix.MatchString(text) }

// HasSinkPassword reports whether text may contain a sink password. The text need not be a valid
// statement.
func HasSinkPassword(text string) bool { return strings.Contains(fold(text), keyPassword) }

// pipeKeys parses ('key'='value', ...). Each key must be in known and may appear at most once.
func (p *parser) pipeKeys(known ...string) map[string]string {
	want := func(is bool) {
		if !is {
			p.fail(errorf(errcode.Syntax, "syntax error at byte %d: want ('key'='value', ...), both in quotes", p.tok.pos+1))
		}
	}
	given := map[string]string{}
	want(p.acceptSymbol("("))
	for more := true; more; more = p.acceptSymbol(",") {
		want(p.tok.kind == text)
		key := fold(p.stringLit())
		want(p.acceptSymbol("=") && p.tok.kind == text)
		if _, twice := given[key]; twice || !slices.Contains(known, key) {
			p.fail(errorf(errcode.Invalid, "Invalid parameters: key '%s': want '%s', each at most once",
				clip(address(key)), strings.Join(known, "', '")))
		}
		given[key] = p.utf8Lit()
	}
	want(p.acceptSymbol(")"))
	return given
}

func (p *parser) pipeSource(given map[string]string) PipeSource {
	s := PipeSource{Forwarding: p.optionalBool(given, keyForwarding), Users: p.optionalBool(given, keyUsers)}
	s.Removals = p.optionalBool(given, keyRemovals)
	if names, ok := given[keyDatabases]; ok && strings.TrimSpace(names) != "*" {
		list := newParser(names)
		s.Databases = list.databases()
		if list.finish(); list.err != nil {
			p.fail(errorf(errcode.Invalid,
				"Invalid parameters: '%s' must be '*' or a comma-separated list of database names, quoted as in SQL", keyDatabases))
		}
	}
	return s
}

// optionalBool parses the value of key as a boolean. It returns nil if the key is absent.
func (p *parser) optionalBool(given map[string]string, key string) *bool {
	value, ok := given[key]
	if !ok {
		return nil
	}
	is, err := strconv.ParseBool(value)
	if err != nil {
		p.fail(errorf(errcode.Invalid, "Invalid parameters: '%s' must be 'true' or 'false'", key))
	}
	return &is
}

func (p *parser) pipeSink() PipeSink {
	given := p.pipeKeys(keyURLs, keyIP, keyPort, keyUser, keyPassword, keyCA, keyMerge, keySuffix, keyInterval, keyPlugin)
	s := PipeSink{User: given[keyUser], Password: given[keyPassword], Merge: p.optionalBool(given, keyMerge)}
	s.Suffix = given[keySuffix]
	if !IsPipeSuffix(s.Suffix) {
		p.fail(errorf(errcode.Invalid, "Invalid parameters: '%s' must be at most 32 lower-case letters, digits and underscores", keySuffix))
	}
	if value, ok := given[keyInterval]; ok {
		s.Interval = new(p.pipeInterval(value))
	}
	if ca, ok := given[keyCA]; ok {
		s.CA = &ca
	}
	if ip, port := given[keyIP], given[keyPort]; ip != "" || port != "" {
		if strings.Count(ip, ":") > 1 && !strings.ContainsAny(ip, "[/") {
			ip = "[" + ip + "]"
		}
		s.Hosts = append(s.Hosts, p.sinkHost(ip+when(port != "", ":"+port)))
	}
	if urls, ok := given[keyURLs]; ok {
		for url := range strings.SplitSeq(urls, ",") {
			s.Hosts = append(s.Hosts, p.sinkHost(url))
		}
	}
	return s
}

// MaxPipeInterval is the largest value of 'sink.interval'.
const MaxPipeInterval = 30 * time.Minute

// pipeInterval parses the value of keyInterval.
func (p *parser) pipeInterval(value string) time.Duration {
	d, err := time.ParseDuration(value)
	if err != nil || !IsPipeInterval(d) {
		p.fail(errorf(errcode.Invalid, "Invalid parameters: '%s' must be whole seconds or minutes up to '30m', "+
			"such as '15s' or '1m', or '0' to send rows at once", keyInterval))
	}
	return d
}

// IsPipeInterval reports whether d is a valid value of 'sink.interval'.
func IsPipeInterval(d time.Duration) bool {
	return d >= 0 && d <= MaxPipeInterval && d%time.Second == 0
}

// sinkHost validates and normalizes [scheme://]host[:port]. The port defaults to httpPort.
func (p *parser) sinkHost(written string) string {
	scheme, rest := "", strings.TrimSuffix(fold(strings.TrimSpace(written)), "/")
	if s, after, _ := strings.Cut(rest, "://"); s == "http" || s == "https" {
		scheme, rest = s+"://", after
	}
	at, err := parseEndPoint(rest)
	switch {
	case err != nil:
		p.fail(errorf(errcode.EndPoint, "Endpoint should be in the format of 'fqdn:port': a sink host may also be 'https://fqdn:port'; "+
			"set its account with '%s' and '%s'",
			keyUser, keyPassword))
	case at.Port == peerPort && scheme == "":
		p.fail(errorf(errcode.Invalid, "Invalid parameters: port %d is for traffic within a cluster, "+
			"and a pipe needs the sink's HTTP port, %d by default. "+
			"If the sink does serve HTTP on that port, write '%s'='http://%s'", peerPort, httpPort, keyURLs, at))
	}
	at.Port = cmp.Or(at.Port, httpPort)
	return scheme + at.String()
}

// keyList collects the 'key'='value' pairs of a printed statement.
type keyList []string

func (l *keyList) add(given bool, key, value string) {
	if given {
		*l = append(*l, "'"+key+"'="+col.Quote(value))
	}
}

// String returns the source options in SQL syntax.
func (s PipeSource) String() string {
	var l keyList
	l.add(len(s.Databases) > 0, keyDatabases, joinNames(s.Databases))
	l.add(s.Forwarding != nil, keyForwarding, strconv.FormatBool(s.Forwarding != nil && *s.Forwarding))
	l.add(s.Users != nil, keyUsers, strconv.FormatBool(s.Users != nil && *s.Users))
	l.add(s.Removals != nil, keyRemovals, strconv.FormatBool(s.Removals != nil && *s.Removals))
	return strings.Join(l, ", ")
}

// String returns the sink options with the password masked, so that the statement is safe to log.
func (s PipeSink) String() string {
	var l keyList
	l.add(len(s.Hosts) > 0, keyURLs, strings.Join(s.Hosts, ","))
	l.add(s.User != "", keyUser, s.User)
	l.add(s.Password != "", keyPassword, "********")
	l.add(s.CA != nil, keyCA, *cmp.Or(s.CA, new(string)))
	l.add(s.Merge != nil, keyMerge, strconv.FormatBool(s.Merge != nil && *s.Merge))
	l.add(s.Suffix != "", keySuffix, s.Suffix)
	l.add(s.Interval != nil, keyInterval, cmp.Or(s.Interval, new(time.Duration)).String())
	return strings.Join(l, ", ")
}

// pipeKeyTable documents the keys for the SQL manual in grammar.go.
func pipeKeyTable() [][]string {
	return [][]string{
		{"key", "value"},
		{keyDatabases, "'a,b'; default '*': all but log and audit"},
		{keyForwarding, "'false': only rows written to this cluster"},
		{keyUsers, "'true': also users and grants"},
		{keyRemovals, "'false': no DELETE, DROP or RENAME"},
		{keyURLs, "'b1:6041,https://b2:6041'"},
		{keyIP + ", " + keyPort, "the same for one host; default port 6041"},
		{keyUser + ", " + keyPassword, "sink account; default root, taosdata"},
		{keyCA, "CA certificates for https, in PEM"},
		{keyMerge, "'true': join the sink's own databases"},
		{keySuffix, "'_ship7': added to the names of databases"},
		{keyInterval, "'1m': send rows together, for a thin link"},
		{keyPlugin, "ignored; accepted for compatibility"},
	}
}
