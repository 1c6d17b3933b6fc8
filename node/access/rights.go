package access

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// This file authorizes requests against the accounts and grants in this host's view of the
// metadata, which is immutable. The entry point is Allow. A grant on a super table also covers its
// child tables. Only the vgroups record which super table a table belongs to, so a check may have
// to query a vgroup's leader. In identifiers, "stable" means super table.

// Before a host denies a request, it refreshes its metadata in case the right was just granted
// through another host. These constants bound the duration and the rate of such refreshes.
const (
	refreshTimeout     = 2 * time.Second
	minRefreshInterval = 100 * time.Millisecond
)

// Allow returns nil if the session's login is still valid, and its user has all needed rights. Otherwise it logs
// the denial and returns an error that quotes description.
//
// Allow is the only authorization point. Every statement passes it before execution, an INSERT
// once per table (but see AllowsAllTables), and so does every handler that returns data without
// a statement. Forwarded requests are not checked again, because only the host that the
// client connected to knows the user.
func (c *Controller) Allow(ctx context.Context, s Session, description fmt.Stringer, needs ...sql.Permission) error {
	err := c.check(ctx, s, description, needs)
	if err != nil {
		err = c.recheckAfterRefresh(ctx, s, description, needs, err)
		c.auditRefusal(s, description, needs, err)
	}
	return err
}

// WouldAllow reports whether Allow would return nil. It logs no denial, so the caller must still call Allow.
func (c *Controller) WouldAllow(ctx context.Context, s Session, description fmt.Stringer, needs ...sql.Permission) bool {
	err := c.check(ctx, s, description, needs)
	return err == nil || c.recheckAfterRefresh(ctx, s, description, needs, err) == nil
}

// recheckAfterRefresh repeats a check that has failed with err, if there is newer metadata.
func (c *Controller) recheckAfterRefresh(
	ctx context.Context, s Session, description fmt.Stringer, needs []sql.Permission, err error,
) error {
	now, last := time.Now().UnixNano(), c.lastRefresh.Load()
	if now-last < int64(minRefreshInterval) || !c.lastRefresh.CompareAndSwap(last, now) {
		return err
	}
	before := c.cluster.View().Index
	waitCtx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	if v, refreshErr := c.cluster.Refresh(waitCtx); refreshErr == nil && v.Index > before {
		return c.check(ctx, s, description, needs)
	}
	return err
}

// Holds reports whether a session has a right that concerns no database. Unlike Allow, it neither waits nor logs.
func (c *Controller) Holds(ctx context.Context, s Session, right sql.Right) bool {
	return c.check(ctx, s, RequestName(""), []sql.Permission{{Right: right}}) == nil
}

func (c *Controller) isLoggedOut(s Session) bool { return c.cluster.View().IsLoggedOut(s.TokenID) }

// errLoginRevoked is not a denial, because a collector would discard the points for which it lacks a right.
var errLoginRevoked = fmt.Errorf("%w: the account or its password has changed since the request began; log in again", outcome.ErrNotRun)

// check authorizes a request against the current metadata. A super user needs no grants, but is
// still bound by the read-only mode and the schema ownership of a database.
func (c *Controller) check(ctx context.Context, s Session, description fmt.Stringer, needs []sql.Permission) error {
	if q, ok := description.(*sql.AlterUser); ok && q.Password != "" && s.Token {
		return &denial{reason: "a token cannot change a password: send the statement with your user name and current password"}
	}

	view := c.cluster.View()
	u, known := view.User(s.User)
	if s.isRevoked(u) || c.isLoggedOut(s) {
		return errLoginRevoked
	}
	if u.Super {
		if c.needsRoot(u, description) {
			return &denial{reason: "user " + u.Name + " is not root: only root may set SUPER, or change or drop a super user"}
		}
		return c.checkDatabases(s, description, needs)
	}

	if q, ok := description.(*sql.AlterUser); ok && q.Name == u.Name && u.IsCollector() {
		return &denial{reason: "user " + u.Name + " has INSERT without WRITE, so only a super user may change it: " +
			"one device must not lock out the others"}
	}

	u = view.ForChangeLog(u)
	for _, n := range needs {
		if !known {
			return deniedError(s, description, n)
		}
		switch may, err := c.hasRight(ctx, s, &u, n); {
		case err != nil:
			return err
		case !may && view.IsChangeLog(s.DatabaseOf(n.On)):
			return changeLogDenial(s, description, n)
		case !may:
			if n.Stable != "" && !u.MayInsert(s.DatabaseOf(n.On), n.Stable, "") {
				n.On.Name = n.Stable // the grant that is missing
			}
			return deniedError(s, description, n)
		}
	}

	return c.checkDatabases(s, description, needs)
}

// needsRoot reports whether a request of the super user u is reserved for root. An administrator must not
// appoint another, or take over the account of one, because the audit log would then name the wrong person.
func (c *Controller) needsRoot(u meta.User, request fmt.Stringer) bool {
	if u.IsRoot() {
		return false
	}
	isSuper := func(name string) bool {
		other, _ := c.cluster.View().User(name)
		return other.Super
	}
	switch q := request.(type) {
	case *sql.CreateUser:
		return q.Account.Super != nil
	case *sql.AlterUser:
		if q.Name == u.Name && q.Account == (sql.Account{}) { // its own password
			return false
		}
		return q.Account.Super != nil || isSuper(q.Name)
	case *sql.DropUser:
		return isSuper(q.Name)
	}
	return false
}

// checkDatabases enforces the read-only mode and the schema ownership of databases, which
// apply to every account.
func (c *Controller) checkDatabases(s Session, description fmt.Stringer, needs []sql.Permission) error {
	switch description.(type) {
	case *sql.Show, *sql.CreateAlarm, *sql.DropAlarm, *sql.ClearAlarm, *sql.CreateView, *sql.DropView:
		// These may need WRITE, but change no table.
		return nil
	}

	view := c.cluster.View()
	for _, n := range needs {
		if n.Right.Writes() && view.IsChangeLog(s.DatabaseOf(n.On)) && !c.mayChangeLog(s, description, needs) {
			return changeLogDenial(s, description, n)
		}
	}
	if s.Pipe || s.WritesRecords {
		return nil
	}

	for _, n := range needs {
		if db, _ := view.Database(s.DatabaseOf(n.On)); db.ReadOnly && n.Right.Writes() {
			return &ReadOnlyError{db.Name}
		}
	}
	if q, ok := description.(*sql.AlterTable); ok && (q.Action == sql.AlterDrop || q.Action == sql.AlterRename) {
		if name := s.DatabaseOf(q.Table); !view.OwnsSchema(name) {
			return &denial{reason: fmt.Sprintf(
				"database %s is replicated, and only its schema owner %s may drop or rename columns and tags. "+
					"Run the statement there, or move the ownership here with: %s",
				name, view.SchemaOwner(name), &sql.SetSchemaOwner{Database: name})}
		}
	}
	return nil
}

// mayChangeLog reports whether a request may write to the change log. A super user may delete records, and restore them.
func (c *Controller) mayChangeLog(s Session, request fmt.Stringer, needs []sql.Permission) bool {
	if s.WritesRecords || !c.UserOf(s).Super {
		return s.WritesRecords
	}
	switch q := request.(type) {
	case *sql.Delete, *sql.DropTable, *sql.UndropOrPurge:
		return true
	case *sql.CreateTable: // tnode restore begins with the super tables
		return len(q.Tags) > 0
	}
	isRestore := slices.ContainsFunc(needs, func(n sql.Permission) bool { return n.Right == sql.RightReplicate })
	return isRestore && !s.Pipe
}

// changeLogDenial is deniedError for the change log.
func changeLogDenial(s Session, description fmt.Stringer, n sql.Permission) error {
	log := sql.Scope{Database: s.DatabaseOf(n.On)}
	reason := fmt.Sprintf("only the cluster writes to %s, and only a super user deletes from it", log.Database)
	if !n.Right.Writes() {
		data := sql.Scope{}
		if n.On.Name != "" && len(n.On.Name) <= sql.MaxDatabaseName {
			log.Table, data.Database = n.On.Name, n.On.Name
		}
		reason = fmt.Sprintf("user %[1]s needs READ on both the records and their tables "+
			"(GRANT READ ON %[2]s TO %[1]s; GRANT READ ON %[3]s TO %[1]s)", s.User, log, data)
	}
	return &denial{reason: reason, request: shorten(description.String(), 100)}
}

// denial is the error for a request that is not permitted.
type denial struct {
	reason  string
	request string // optional; it may hold the values of rows, so the audit log omits it
}

func (e *denial) Error() string { return e.Unwrap().Error() }

// Unwrap returns the error that an SQL client receives.
func (e *denial) Unwrap() error {
	text := "Permission denied: " + e.reason
	if e.request != "" {
		text += ": " + e.request
	}
	return &sql.Error{Code: errcode.Denied, Text: text}
}

// ReadOnlyError refuses a write to a read-only database. It has the code of a missing right.
type ReadOnlyError struct{ Database string }

// Error names the database and the remedy.
func (e *ReadOnlyError) Error() string { return e.Unwrap().Error() }

// Unwrap returns the error that an SQL client receives.
func (e *ReadOnlyError) Unwrap() error {
	return &denial{reason: fmt.Sprintf(
		"database %s is read-only on this cluster. Write to its source, or allow writes here with: %s",
		e.Database, sql.AlterOption(e.Database, "readonly", 0))}
}

// AllowsAllTables reports whether the session may insert into all tables of the database.
func (c *Controller) AllowsAllTables(s Session, database string) bool {
	u := c.UserOf(s)
	return !s.isRevoked(u) && !c.isLoggedOut(s) && u.MayInsert(database, "", "")
}

// MayRead reports whether Allow would let the session read a table. It logs no denial.
func (c *Controller) MayRead(ctx context.Context, s Session, table sql.TableName) (may bool, err error) {
	err = c.router.RetryOnReroute(ctx, func() error {
		may, err = c.hasTableRight(ctx, s, new(c.UserOf(s)), sql.Permission{Right: sql.RightRead, On: table})
		return err
	})
	return may, err
}

// MayWrite is like MayRead for WRITE. If the table is missing, it would become a child of superTable.
func (c *Controller) MayWrite(ctx context.Context, s Session, table sql.TableName, superTable string) (bool, error) {
	return c.hasTableRight(ctx, s, new(c.UserOf(s)), sql.Permission{Right: sql.RightWrite, On: table, Stable: superTable})
}

// UserOf returns the session's account, or one without rights if it has been dropped. Its grants on the change log are
// those that take effect.
func (c *Controller) UserOf(s Session) meta.User {
	view := c.cluster.View()
	u, _ := view.User(s.User)
	return view.ForChangeLog(u)
}

// hasRight reports whether u, which is not a super user, has the right n.
func (c *Controller) hasRight(ctx context.Context, s Session, u *meta.User, n sql.Permission) (bool, error) {
	switch n.Right {
	case sql.RightNone:
		return true, nil
	case sql.RightAccount:
		return n.User == u.Name, nil
	case sql.RightCreateDB:
		return u.CreateDB, nil
	case sql.RightSysinfo:
		notOnlyUpload := func(g meta.Grant) bool { return g.Privileges() != sql.Uploading } // a site must not learn of others
		return u.Sysinfo && slices.ContainsFunc(u.Grants, notOnlyUpload), nil
	case sql.RightReplicate:
		return u.MayReplicate(s.DatabaseOf(n.On)), nil
	case sql.RightUpload:
		return u.MayUpload(s.DatabaseOf(n.On)), nil
	case sql.RightImportUsers:
		return u.ImportUsers, nil
	case sql.RightReadAll:
		return u.MayRead("", "", ""), nil
	case sql.RightReadRecords:
		asGranted, _ := c.cluster.View().User(u.Name)
		return asGranted.MayRead(s.DatabaseOf(n.On), n.On.Name, ""), nil
	case sql.RightRead, sql.RightInsert, sql.RightWrite, sql.RightAck, sql.RightDescribe:
		return c.hasTableRight(ctx, s, u, n)
	}
	return false, nil
}

// Granted reports whether u has right r on a table whose super table is stable.
func Granted(u *meta.User, r sql.Right, database, table, stable string) bool {
	switch r {
	case sql.RightRead:
		return u.MayRead(database, table, stable)
	case sql.RightInsert:
		return u.MayInsert(database, table, stable)
	case sql.RightWrite:
		return u.MayWrite(database, table, stable)
	case sql.RightAck:
		return u.MayAck(database, table, stable)
	}
	return u.MaySee(database, table, stable)
}

// hasTableRight checks a right on a database or table. It looks up the table's super table only if
// that can affect the result.
//
// A grant on the database, on the table or on its actual super table gives the right. For a
// statement such as INSERT INTO t USING st, n.Stable is st, and there are two more rules:
//
//   - If t does not exist, the statement creates it, which requires a grant that covers st.
//   - If t exists, st must be covered by a grant or be the super table of t. Otherwise an error
//     message could reveal the columns of st.
func (c *Controller) hasTableRight(ctx context.Context, s Session, u *meta.User, n sql.Permission) (bool, error) {
	database, table := s.DatabaseOf(n.On), n.On.Name
	usingAllowed := n.Stable == "" || Granted(u, n.Right, database, n.Stable, "")
	switch {
	case database == "": // the router returns "Database not specified"
		_, err := c.router.Database(ctx, "")
		return false, err
	case database == sql.InformationSchema && !n.Right.Writes(): // each of its tables checks rights itself
		return true, nil
	case usingAllowed && Granted(u, n.Right, database, table, ""):
		return true, nil
	case table == "" || !u.HasTableGrants(database): // no grant on a super table can apply
		return false, nil
	}
	actualSuper, exists, err := c.router.LookupSuperTable(ctx, database, table)
	if err != nil {
		return false, err
	}
	if !exists {
		return n.Stable != "" && usingAllowed, nil
	}
	usingAllowed = usingAllowed || actualSuper == n.Stable
	return usingAllowed && Granted(u, n.Right, database, table, actualSuper), nil
}

// deniedError returns a permission error that names the user, the missing right and how to grant it.
func deniedError(s Session, description fmt.Stringer, n sql.Permission) error {
	on := sql.Scope{Database: s.DatabaseOf(n.On), Table: n.On.Name}
	lacks := "is not a super user, which this requires"
	switch n.Right {
	case sql.RightCreateDB:
		lacks = fmt.Sprintf("may not create databases (ALTER USER %s CREATEDB 1)", s.User)
	case sql.RightImportUsers:
		lacks = fmt.Sprintf("may not import users (ALTER USER %s IMPORTUSERS 1)", s.User)
	case sql.RightSysinfo:
		lacks = "may not see the state of the cluster, which requires SYSINFO 1 and a grant other than UPLOAD"
	case sql.RightRead, sql.RightDescribe, sql.RightReadAll:
		lacks = fmt.Sprintf("has no READ on %s (GRANT READ ON %s TO %s)", on, on, s.User)
	case sql.RightReplicate:
		lacks = fmt.Sprintf("has no REPLICATE on %s (GRANT REPLICATE ON %s TO %s)", on, on, s.User)
	case sql.RightUpload:
		lacks = fmt.Sprintf("has no UPLOAD on %s (GRANT UPLOAD ON %s TO %s)", on, on, s.User)
	case sql.RightInsert:
		lacks = fmt.Sprintf("has no INSERT or WRITE on %s (GRANT INSERT ON %s TO %s)", on, on, s.User)
	case sql.RightAck:
		lacks = fmt.Sprintf("has no ACK on %s (GRANT ACK ON %s TO %s)", on, on, s.User)
	case sql.RightWrite:
		lacks = fmt.Sprintf("has no WRITE on %s (GRANT WRITE ON %s TO %s)", on, on, s.User)
	}
	return &denial{reason: "user " + s.User + " " + lacks, request: shorten(description.String(), 100)}
}

// RequestName describes a request in a permission error.
type RequestName string

// String returns the description.
func (n RequestName) String() string { return string(n) }
