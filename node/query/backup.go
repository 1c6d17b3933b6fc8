package query

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/backup"
	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/version"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/outcome"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// This file serves the requests of tnode backup, saves and restores accounts and, at its end,
// computes the checksums of a database. export.go encodes the data, and restore.go restores it.
//
// A backup is read one vgroup at a time, each as of one log index, from the local replica if
// there is one. A follower can therefore serve a backup, which reduces the leader's load.

// Shards returns one shard for each vgroup of the given databases, or of all databases if
// the list is empty.
func (e *Engine) Shards(ctx context.Context, s access.Session, databases []string) ([]backup.Shard, error) {
	if len(databases) == 0 {
		if err := e.access.Allow(ctx, s, access.RequestName("backup of all databases"), sql.Permission{Right: sql.RightReadAll}); err != nil {
			return nil, err
		}
		for _, db := range e.cluster.View().Databases {
			databases = append(databases, db.Name)
		}
	}
	var shards []backup.Shard
	for i, name := range databases {
		if slices.Contains(databases[:i], name) {
			continue
		}
		if err := e.allowBackup(ctx, s, name); err != nil {
			return nil, err
		}
		db, err := e.router.Database(ctx, name)
		if err != nil {
			return nil, err
		}
		for _, g := range db.Groups {
			shards = append(shards, e.shard(db, g))
		}
	}
	return shards, nil
}

// NoteBackup records that a client has finished a complete backup of these databases.
// That clears BACKUP_OVERDUE, so READ is not enough.
func (e *Engine) NoteBackup(ctx context.Context, s access.Session, databases []string) error {
	for _, name := range databases {
		need := sql.Permission{Right: sql.RightReplicate, On: sql.TableName{Database: name}}
		if err := e.access.Allow(ctx, s, access.RequestName("record a backup of "+name), need); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeoutCause(ctx, e.config.MaxWait, outcome.ErrWaitTimeout)
	defer cancel()
	if err := e.cluster.Exec(ctx, mnode.NoteBackup{Databases: databases}); err != nil {
		return err
	}
	e.access.AuditChange(s, "record a backup", databases...)
	return nil
}

func (e *Engine) allowBackup(ctx context.Context, s access.Session, database string) error {
	need := sql.Permission{Right: sql.RightRead, On: sql.TableName{Database: database}}
	return e.access.Allow(ctx, s, access.RequestName("backup of "+database), need)
}

func (e *Engine) shard(db mnode.Database, g id.Group) backup.Shard {
	options := optionsText(db.Options)
	if db.NoReplicate {
		options += " REPLICATE 0"
	}
	return backup.Shard{
		Database: db.Name, Options: options, Group: g,
		Cluster: e.cluster.View().Cluster.ID, Taken: time.Now().UTC().Truncate(time.Second), Version: version.Build(),
	}
}

// optionsText formats o in the syntax of CREATE DATABASE.
func optionsText(o mnode.Options) string {
	given := []sql.Setting{
		{Option: "replica", Ints: []int64{int64(o.Replica)}}, {Option: "vgroups", Ints: []int64{int64(o.Vgroups)}},
		{Option: "keep", Ints: []int64{o.KeepMinutes}}, {Option: "duration", Ints: []int64{o.DurationMinutes}},
		{Option: "precision", Text: o.Precision}, {Option: "strict", Text: onOff(o.Strict)},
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

// CheckOptions returns an error unless CREATE DATABASE can give o, whatever its number of
// replicas. A backup stores options as SQL, so no others could be restored.
func CheckOptions(o mnode.Options) error {
	o.Replica, o.ImplicitReplica = mnode.MaxReplica, false
	parsed, err := sql.Parse("CREATE DATABASE d " + optionsText(o))
	if err != nil {
		return fmt.Errorf("options of the database: %w", err)
	}
	if q, ok := parsed.(*sql.CreateDatabase); ok {
		if back := databaseOptions(q, q.Options); back.String() == o.String() && slices.Equal(back.Others, o.Others) {
			return nil
		}
	}
	return &sql.Error{Code: sql.CodeDatabaseOpt, Text: "Invalid database option: CREATE DATABASE cannot set these options"}
}

// Backup writes vgroup g to the writer, omitting the days in known. The backup includes all
// writes that were acknowledged before the call.
//
// If the replica must close, Backup calls interrupt, which must end a blocked write, so that
// a slow reader cannot delay the close.
func (e *Engine) Backup(ctx context.Context, s access.Session, g id.Group, known backup.DigestSet, to io.Writer, interrupt func()) error {
	db, err := e.databaseOf(g)
	if err != nil {
		return err
	}
	if e.allowBackup(ctx, s, db.Name) != nil { // that error names the database
		return &sql.Error{Code: access.CodeDenied, Text: fmt.Sprintf("Permission denied: user %s has no READ on the database of vgroup %d: backup", s.User, g)}
	}
	waitCtx, cancel := context.WithTimeoutCause(ctx, e.config.MaxWait, outcome.ErrWaitTimeout)
	defer cancel()
	leave, err := access.Enter(waitCtx, e.transfers, s, 1, "backups and restores")
	if err != nil {
		return err
	}
	defer leave()
	e.log.Info("vgroup backup started", "group", g, "database", db.Name, "user", s.User, "from", s.Address)
	if replica, ok := e.router.UsableReplica(g); !ok {
		err = e.relay(ctx, g, known, to)
	} else if err = e.catchUp(ctx, replica); err == nil {
		x := &exporter{shard: e.shard(db, g), known: known, to: to, throttle: e.config.Throttle, interrupt: func(error) { interrupt() }}
		err = replica.Export(ctx, x.write)
	}
	if err != nil { // the client cannot receive the error once the response has begun
		e.log.Warn("vgroup backup aborted", "group", g, "database", db.Name, "err", err)
	}
	return err
}

// databaseOf returns the database of vgroup g.
func (e *Engine) databaseOf(g id.Group) (mnode.Database, error) {
	for _, db := range e.cluster.View().Databases {
		if slices.Contains(db.Groups, g) {
			return db, nil
		}
	}
	return mnode.Database{}, noVgroupError(fmt.Sprintf("vgroup %d belongs to no database: it was dropped, or the database has new vgroups", g))
}

// noVgroupError returns a "Vgroup does not exist" error. Another host may be able to serve the request.
func noVgroupError(reason string) error {
	const codeNoVgroup = 0x0332
	return &sql.Error{Code: codeNoVgroup, Text: "Vgroup does not exist: " + reason}
}

// catchUp waits until v has applied all writes that were acknowledged before the call.
func (e *Engine) catchUp(ctx context.Context, v *vnode.Vnode) error {
	ctx, cancel := context.WithTimeoutCause(ctx, e.config.MaxWait, errBehind)
	defer cancel()
	err := v.Read(ctx)
	if err == nil || !route.Forwardable(err) {
		return err
	}
	p, err := e.router.Forward(ctx, v.Group(), MethodNewest, nil, err)
	if err != nil {
		return err
	}
	for v.Newest() < hlc.Timestamp(p.Affected) {
		if loop.Pause(ctx, 10*time.Millisecond) != nil {
			return context.Cause(ctx)
		}
	}
	return nil
}

var errBehind = noVgroupError("the replica on this host is behind; try another host")

// handleNewest returns the latest HLC timestamp of g in part.affected. This host must lead g.
func (e *Engine) handleNewest(ctx context.Context, g id.Group, _ []byte) (*route.Part, error) {
	v, ok := e.cluster.Vnode(g)
	if !ok {
		return nil, noVgroupError("this host has no replica")
	}
	if err := v.Read(ctx); err != nil {
		return nil, err
	}
	return &route.Part{Affected: int64(v.Newest())}, nil
}

// Users returns the accounts for a backup. They include password hashes, so the list is
// empty unless the session is a super user's.
func (e *Engine) Users(s access.Session) (users []backup.User) {
	if !e.access.UserOf(s).Super {
		return nil
	}
	for _, u := range e.cluster.View().Users {
		saved := backup.User{Name: u.Name, Hash: u.Hash, Default: u.Default, Enabled: u.Enabled, Sysinfo: u.Sysinfo, CreateDB: u.CreateDB, ImportUsers: u.ImportUsers}
		for _, g := range u.Grants {
			saved.Grants = append(saved.Grants, backup.Grant(g))
		}
		if !u.Super {
			users = append(users, saved)
		}
	}
	return users
}

// RestoreUser creates an account of a backup with its grants. It fails if the name is in use.
func (e *Engine) RestoreUser(ctx context.Context, s access.Session, saved backup.User) error {
	if err := e.access.Allow(ctx, s, access.RequestName("restore of users"), sql.Permission{Right: sql.RightSuper}); err != nil {
		return err
	}
	if err := sql.CheckUserName(saved.Name); err != nil {
		return err
	}
	c := mnode.RestoreUser{User: mnode.CreateUser{
		Name: saved.Name, Hash: saved.Hash, Default: saved.Default,
		Account: mnode.Account{Enable: &saved.Enabled, Sysinfo: &saved.Sysinfo, CreateDB: &saved.CreateDB, ImportUsers: &saved.ImportUsers},
	}}
	for _, g := range saved.Grants {
		c.Grants = append(c.Grants, mnode.Grant(g))
	}
	ctx, cancel := context.WithTimeoutCause(ctx, e.config.MaxWait, outcome.ErrWaitTimeout)
	defer cancel()
	if err := e.cluster.Exec(ctx, c); err != nil {
		return err
	}
	e.access.AuditChange(s, "restore of a user", saved.Name)
	return nil
}

// A summary is a checksum of a database. It is read in pages, one vgroup after another, each
// page from the current leader. No state is kept between pages, so the result is consistent
// only if there are no concurrent writes.

// summaryPageBytes is the approximate number of bytes read for one page.
const summaryPageBytes = 1 << 20

// SummaryPosition is the position at which a page begins. The zero value requests the first
// page, and in SummaryPage.Next it marks the last.
type SummaryPosition struct {
	Group  id.Group
	Cursor vnode.Cursor
}

// SummaryRequest requests one page of checksums for a time range of a database.
type SummaryRequest struct {
	Database string
	Span     vnode.Range
	From     SummaryPosition
}

// SummaryPage is one page of a summary. The summary is the sum of all pages.
type SummaryPage struct {
	vnode.Summary
	Next SummaryPosition
}

// Summary returns one page. It covers all writes that were acknowledged before the call.
func (e *Engine) Summary(ctx context.Context, s access.Session, r SummaryRequest) (page SummaryPage, _ error) {
	ctx, cancel := context.WithTimeoutCause(ctx, e.config.MaxWait, outcome.ErrWaitTimeout)
	defer cancel()
	need := sql.Permission{Right: sql.RightRead, On: sql.TableName{Database: r.Database}}
	if err := e.access.Allow(ctx, s, access.RequestName("checksum of "+r.Database), need); err != nil {
		return page, err
	}
	leave, err := access.Enter(ctx, e.transfers, s, 1, "backups and checksum requests")
	if err != nil {
		return page, err
	}
	defer leave()
	db, err := e.router.Database(ctx, r.Database)
	if err != nil {
		return page, err
	}
	r.From.Group = cmp.Or(r.From.Group, db.Groups[0])
	groupIndex := slices.Index(db.Groups, r.From.Group)
	if groupIndex < 0 {
		return page, noVgroupError(fmt.Sprintf("the vgroups of database %s changed while its checksum was computed: request it again", db.Name))
	}
	body, err := json.Marshal(r)
	if err == nil {
		body, err = e.cluster.Forward(ctx, r.From.Group, MethodSummary, body)
	}
	if err != nil {
		return page, err
	}
	if err := json.Unmarshal(body, &page); err != nil {
		return page, fmt.Errorf("read the checksum of vgroup %d: %w", r.From.Group, err)
	}
	if page.Next.Cursor.End {
		if page.Next = (SummaryPosition{}); groupIndex+1 < len(db.Groups) {
			page.Next.Group = db.Groups[groupIndex+1]
		}
	}
	return page, nil
}

// handleSummary reads a page of a group that this host leads.
func (e *Engine) handleSummary(ctx context.Context, _ id.UUID, g id.Group, body []byte) ([]byte, error) {
	var r SummaryRequest
	if err := json.Unmarshal(body, &r); err != nil {
		return nil, fmt.Errorf("read %s: %w", MethodSummary, err)
	}
	v, ok := e.cluster.Vnode(g)
	if !ok {
		return nil, consensus.ErrNoGroup
	}
	db, _ := e.cluster.View().Database(r.Database)
	groups, err := route.Siblings(db, g)
	if err == nil {
		err = v.Read(ctx)
	}
	if err != nil {
		return nil, err
	}
	page := SummaryPage{Next: r.From}
	owns := func(stable string) bool { return route.ShardOf(stable, groups) == g }
	page.Summary, err = v.Summarize(ctx, &page.Next.Cursor, r.Span, summaryPageBytes, owns)
	if err == nil && !page.Next.Cursor.End && e.config.Throttle != nil {
		err = e.config.Throttle(ctx, summaryPageBytes)
	}
	if err != nil {
		return nil, err
	}
	return json.Marshal(page)
}
