package mnode

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file holds the commands that create, change and drop pipes (see Pipe), and those that set
// how pipes treat a database. They only change the View. Package node/pipes runs the streams that
// the View describes.

// Limits on pipes. Their metadata is sent to every host on every change, and each pipe reads the
// logs separately.
const (
	maxPipes         = 16
	maxPipeDatabases = 1024
	maxSinkBytes     = 32 << 10
	maxSkips         = 1024
	maxSkipReason    = 512
)

// The commands about pipes.
type (
	// CreatePipe creates a running pipe. Unless Change overrides it, the pipe logs in as root with
	// the default password.
	CreatePipe struct {
		Name    string
		Lenient bool `json:",omitzero"` // IF NOT EXISTS
		Change  PipeChange
	}

	// AlterPipe changes the settings of a pipe. The pipe keeps its positions.
	AlterPipe struct {
		Name   string
		Change PipeChange
	}

	// SwitchPipe starts or stops a pipe, or some of its databases.
	SwitchPipe struct {
		Name      string
		Stop      bool     `json:",omitzero"`
		Databases []string `json:",omitempty"`
	}

	// RepairPipe makes all streams of a pipe resync by comparing all rows.
	RepairPipe struct{ Name string }

	// DropPipe removes a pipe. Its skips remain recorded.
	DropPipe struct {
		Name    string
		Lenient bool `json:",omitzero"`
	}

	// SkipEntries adds to View.Skips. It is idempotent.
	SkipEntries struct{ Skip Skip }

	// SetReplicate sets whether pipes replicate a database. On also clears Database.Restored.
	SetReplicate struct {
		Database string
		On       bool
	}

	// InheritRestoreMark copies the RestoreMark of a pipe's source to a database, unless the
	// database is already marked.
	InheritRestoreMark struct {
		Database  string
		RestoreID uint64
	}

	// SetReadOnly sets whether a database rejects client writes.
	SetReadOnly struct {
		Database string
		On       bool
	}
)

// PipeChange holds the pipe settings to change. Empty and nil fields leave a setting unchanged.
type PipeChange struct {
	All        bool     `json:",omitzero"`
	Databases  []string `json:",omitempty"` // added to the existing ones
	Forwarding *bool    `json:",omitempty"`
	Users      *bool    `json:",omitempty"`
	// Hosts replace the sink's URLs. A host without a scheme gets https if the pipe already uses
	// https or has a CA.
	Hosts    []string `json:",omitempty"`
	User     string   `json:",omitempty"`
	Password string   `json:",omitempty"`
	CA       *string  `json:",omitempty"`

	Encrypted []byte `json:",omitempty"` // replaces Password before the command reaches the log
}

// NoPipes is the message for a pipe statement in a cluster without pipes.
const NoPipes = "Replication is not enabled: this cluster has no outgoing pipes. " +
	"Create one with tnode replica start, or CREATE PIPE name WITH SINK ('sink.node-urls'='host:6041')"

// Pipe returns the pipe with this name, or a user-facing error if there is none.
func (v *View) Pipe(name string) (Pipe, error) {
	switch i, found := v.findPipe(name); {
	case found:
		return v.Pipes[i], nil
	case len(v.Pipes) == 0:
		return Pipe{}, fail(CodeParameter, "Pipe does not exist: %s. %s", name, NoPipes)
	}
	return Pipe{}, fail(CodeParameter, "Pipe does not exist: %s. SHOW PIPES lists the outgoing pipes of this cluster", name)
}

func (v *View) findPipe(name string) (int, bool) {
	return slices.BinarySearchFunc(v.Pipes, name, func(p Pipe, n string) int { return cmp.Compare(p.Name, n) })
}

// changePipe applies change to a copy of the named pipe and stores the result if it is valid.
func changePipe(v *View, name string, change func(*Pipe)) Result {
	p, err := v.Pipe(name)
	if err == nil {
		change(&p)
		err = checkPipe(p)
	}
	if err != nil {
		return rejectWith(err)
	}
	i, _ := v.findPipe(name)
	v.Pipes[i] = p
	return Result{}
}

func checkPipe(p Pipe) error {
	s, invalid := p.Sink, func(name string) bool { return name == "" || len(name) > sql.MaxDatabaseName }
	switch {
	case invalid(p.Name) || slices.ContainsFunc(p.Databases, invalid):
		return fail(CodeParameter, "Invalid parameters: pipe and database names must be 1 to %d bytes long", sql.MaxDatabaseName)
	case max(len(p.Databases), len(p.Except)) > maxPipeDatabases:
		return fail(CodeParameter, "Invalid parameters: a pipe can list at most %d databases: replicate all databases, and exclude some with ALTER DATABASE ... REPLICATE 0", maxPipeDatabases)
	case len(s.URLs) == 0 || len(s.URLs) > maxSinkHosts:
		return fail(CodeParameter, "Invalid parameters: %d sink hosts, want 1 to %d", len(s.URLs), maxSinkHosts)
	case len(strings.Join(s.URLs, ""))+len(s.User)+len(s.Password)+len(s.Encrypted)+len(s.CA) > maxSinkBytes:
		return fail(CodeParameter, "Invalid parameters: the hosts, account and certificates of a sink must not exceed %d bytes", maxSinkBytes)
	case s.CA != "" && slices.ContainsFunc(s.URLs, func(url string) bool { return strings.HasPrefix(url, "http://") }):
		return fail(CodeParameter, "Invalid parameters: 'sink.ssl.ca' is set, but connections to http:// hosts are not encrypted. Also set 'sink.node-urls' with https://, or set 'sink.ssl.ca'=''")
	}
	return nil
}

// setPassword stores the password of a change, if it has one, under the current secret.
func (c PipeChange) setPassword(p *Pipe, cluster Cluster) error {
	switch {
	case len(c.Encrypted) > 0:
		password := cluster.decrypt(c.Encrypted)
		if password == "" {
			return fail(CodeConflict, "the cluster secret changed while storing the password of pipe %s: retry the statement", p.Name)
		}
		p.Sink.Password, p.Sink.Encrypted = "", cluster.encrypt(password)
	case c.Password != "": // an entry from before passwords were encrypted
		p.Sink.Password, p.Sink.Encrypted = c.Password, nil
	}
	return nil
}

// set applies all fields of c to p except the password.
func (c PipeChange) set(p *Pipe) {
	p.All, p.Databases = p.All || c.All, union(p.Databases, c.Databases)
	if c.Forwarding != nil {
		p.OwnOnly = !*c.Forwarding
	}
	p.Users = *cmp.Or(c.Users, &p.Users)
	s := &p.Sink
	s.User, s.CA = cmp.Or(c.User, s.User), *cmp.Or(c.CA, &s.CA)
	if len(c.Hosts) == 0 {
		return
	}
	scheme := "http://"
	if s.CA != "" || s.Secure() {
		scheme = "https://"
	}
	var urls []string
	for _, host := range c.Hosts {
		if !strings.Contains(host, "://") {
			host = scheme + host
		}
		urls = append(urls, host)
	}
	if !slices.Equal(urls, s.URLs) {
		s.URLs, p.Known = urls, KnownSink{}
	}
}

// union returns the sorted union of a and b.
func union(a, b []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(a, b))))
}

func (c CreatePipe) apply(v *View, now time.Time) Result {
	// An index may repeat after tnode recover, so the time is added to keep Number unique.
	p := Pipe{Name: c.Name, Number: uint64(v.Index) + uint64(now.UnixNano()), Created: now, Sink: PipeSink{User: "root", Password: DefaultPassword}}
	if err := c.Change.setPassword(&p, v.Cluster); err != nil {
		return rejectWith(err)
	}
	c.Change.set(&p)
	i, taken := v.findPipe(c.Name)
	switch err := checkPipe(p); {
	case taken && c.Lenient:
		return Result{}
	case taken:
		return reject(CodeParameter, "Pipe already exists: %s. Use ALTER PIPE to change it", c.Name)
	case len(v.Pipes) >= maxPipes:
		return reject(CodeParameter, "too many pipes: a cluster can have at most %d outgoing pipes. One pipe can replicate many databases, and a sink can forward rows through its own pipes", maxPipes)
	case err != nil:
		return rejectWith(err)
	}
	v.Pipes = slices.Insert(v.Pipes, i, p)
	return Result{}
}

// apply requires the password again if the hosts, the account or the CA change. Otherwise the
// author of the statement could send the stored password to a server under their control.
func (c AlterPipe) apply(v *View, _ time.Time) Result {
	p, err := v.Pipe(c.Name)
	if err != nil {
		return rejectWith(err)
	}
	if err := c.Change.setPassword(&p, v.Cluster); err != nil {
		return rejectWith(err)
	}
	before := p.Sink
	c.Change.set(&p)
	moved := !slices.Equal(p.Sink.URLs, before.URLs) || p.Sink.User != before.User || p.Sink.CA != before.CA
	if moved && c.Change.Password == "" && len(c.Change.Encrypted) == 0 {
		return reject(CodeParameter, "Invalid parameters: pipe %s needs its password again when the hosts, user or CA of its sink change. "+
			"Add 'sink.password', or run tnode replica start with --sink-user", c.Name)
	}
	return changePipe(v, c.Name, func(stored *Pipe) { *stored = p })
}

func (c RepairPipe) apply(v *View, _ time.Time) Result {
	return changePipe(v, c.Name, func(p *Pipe) { p.Resyncs++ })
}

func (c SwitchPipe) apply(v *View, _ time.Time) Result {
	p, err := v.Pipe(c.Name)
	if err != nil {
		return rejectWith(err)
	}
	for _, name := range c.Databases {
		if _, exists := v.Database(name); !p.Selects(name) || !exists && !slices.Contains(p.Databases, name) {
			return reject(CodeNoDatabase, "Database not exist: pipe %s has no database %s. SHOW REPLICATION STREAMS lists its databases", p.Name, name)
		}
	}
	return changePipe(v, c.Name, func(p *Pipe) {
		switch {
		case len(c.Databases) == 0:
			p.Stopped, p.Except = c.Stop, nil
		case c.Stop != p.Stopped:
			p.Except = union(p.Except, c.Databases)
		default:
			p.Except = union(nil, slices.DeleteFunc(slices.Clone(p.Except), func(name string) bool { return slices.Contains(c.Databases, name) }))
		}
		if !c.Stop {
			p.Starts++
		}
	})
}

func (c DropPipe) apply(v *View, _ time.Time) Result {
	dropped, err := v.Pipe(c.Name)
	if err != nil && !c.Lenient {
		return rejectWith(err)
	}
	v.Pipes = slices.DeleteFunc(v.Pipes, func(p Pipe) bool { return p.Name == c.Name })
	for i, db := range v.Databases {
		if dropped.Selects(db.Name) && len(v.PipesOf(db.Name)) == 0 {
			v.Databases[i].SchemaOwner = SchemaOwner{} // a later pipe may lead to other clusters
		}
	}
	return Result{}
}

func (c SkipEntries) apply(v *View, now time.Time) Result {
	s := c.Skip
	has := func(k Skip) bool {
		return k.Number == s.Number && k.Group == s.Group && k.Covers(s.Table, s.First) && k.Covers(s.Table, s.Last)
	}
	switch p, err := v.Pipe(s.Pipe); {
	case err != nil:
		return rejectWith(err)
	case p.Number != s.Number || s.First == 0 || s.First > s.Last:
		return reject(CodeParameter, "Invalid parameters: pipe %s has no such task: see SHOW REPLICATION TASKS", s.Pipe)
	case slices.ContainsFunc(v.Skips, has):
		return Result{}
	case len(v.Skips) >= maxSkips:
		return reject(CodeParameter, "too many skips: the limit is %d, and skips never expire. Fix the cause at the sink instead", maxSkips)
	}
	s.At, s.Reason = now, strings.ToValidUTF8(s.Reason[:min(len(s.Reason), maxSkipReason)], "")
	v.Skips = append(v.Skips, s)
	return Result{}
}

func (c SetReplicate) apply(v *View, _ time.Time) Result {
	return changeDatabase(v, c.Database, func(db *Database) {
		db.NoReplicate = !c.On
		db.Restored = db.Restored && !c.On
	})
}

func (c InheritRestoreMark) apply(v *View, _ time.Time) Result {
	return changeDatabase(v, c.Database, func(db *Database) {
		if !db.Restored {
			db.RestoreMark = RestoreMark{Restored: true, RestoreID: c.RestoreID}
		}
	})
}

func (c SetReadOnly) apply(v *View, _ time.Time) Result {
	return changeDatabase(v, c.Database, func(db *Database) { db.ReadOnly = c.On })
}

func changeDatabase(v *View, name string, change func(*Database)) Result {
	db := mutableDatabase(v, name)
	if db == nil {
		return reject(CodeNoDatabase, "Database not exist: %s", name)
	}
	change(db)
	return Result{}
}

// maxSinkHosts is the maximum number of hosts that a pipe stores for its sink.
const maxSinkHosts = 16
