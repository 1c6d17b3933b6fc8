package pipe

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// This file plans the account with which a pipe logs in to its sink, the cluster that it replicates
// to.
//
// A pipe never stores the password of a super user. If the tool logs in to the sink as one, it
// generates an account there for that pipe, with a random password that only the source keeps.
//
// A new password always comes with a new account: the tool creates it, switches the pipe
// to it, and then drops the older ones. A running pipe therefore never sends a wrong password,
// and the account names show the next run where an interrupted one stopped.

// superUser is the super user that every cluster has.
const superUser = "root"

// shipsAll reports whether the pipe ships all databases, including future ones.
func (p pipe) shipsAll() bool { return meta.ParseDatabaseList(p.databases).All }

// needsMorePrivileges reports whether opts may need privileges that the account of p lacks.
func (opts StartOptions) needsMorePrivileges(p pipe) bool {
	addsUsers := opts.Users && !p.copiesUsers
	addsDatabases := !p.shipsAll() && (opts.All || len(opts.Databases) > 0)
	return addsUsers || addsDatabases
}

// accountsAt lists the generated accounts of the pipe at its sink.
func (p pipe) accountsAt(ctx context.Context, sink *cluster) ([]string, error) {
	names, err := sink.queryNames(ctx, "SHOW USERS")
	return slices.DeleteFunc(names, func(name string) bool {
		return !sql.IsPipeAccount(name) || !strings.HasPrefix(name, sql.PipeAccountPrefix(p.source.id, p.name))
	}), err
}

// queryNames returns the column "name" of a result.
func (c *cluster) queryNames(ctx context.Context, statement string) (names []string, _ error) {
	rows, err := c.query(ctx, statement)
	for _, r := range rows {
		names = append(names, r["name"])
	}
	return names, err
}

// isSuperUser reports whether the tool's login may create accounts. A pipe must never store the password of
// such a login.
func (c *cluster) isSuperUser(ctx context.Context) (bool, error) {
	if c.Config.User == superUser {
		return true, nil
	}
	users, err := c.query(ctx, "SHOW USERS")
	return slices.ContainsFunc(users, func(u record) bool { return u["name"] == c.Config.User && u["super"] == "1" }), err
}

// planAccount chooses the account with which the pipe of s logs in to sink. It returns the
// sink.user and sink.password options for the pipe, or none if its credentials do not change.
// The first matching row applies:
//
//	tool's login   condition                                the pipe uses
//	ordinary       new pipe, or --sink-user                 the tool's own credentials
//	ordinary       otherwise                                its current account
//	super user     operator's own account, no --sink-user   its current account
//	super user     renew, --sink-user, or its account is    a newly generated account
//	               not a generated one that the sink has
//	super user     otherwise                                its current generated account
//
// s is the planned change to the pipe, and s.user is the pipe's current account. renew forces a new
// password. In the last two cases, planAccount adds statements for the sink to s: s.sinkSetup sets
// up the account and its privileges, and s.sinkCleanup drops the pipe's other generated accounts. It
// runs none of them.
func (opts StartOptions) planAccount(ctx context.Context, s *pipeChange, sink *cluster, renew bool) (options []string, _ error) {
	isNew := s.user == ""
	isSuper, err := sink.isSuperUser(ctx)
	if err != nil {
		return nil, err
	}

	chosenByOperator := !isNew && s.user != superUser && !sql.IsPipeAccount(s.user)
	switch {
	case !isSuper && (isNew || sink.ExplicitUser):
		s.abandonsAccount = s.user != sink.Config.User
		return credentials(sink.Config.User, sink.Config.Password), nil
	case !isSuper, chosenByOperator && !sink.ExplicitUser:
		return nil, nil // the tool cannot manage accounts, or the operator chose this one
	}

	accounts, err := s.accountsAt(ctx, sink)
	if err != nil {
		return nil, err
	}
	databases, err := sink.queryNames(ctx, "SHOW DATABASES")
	if err != nil {
		return nil, err
	}

	// A new password comes with a new account, so the pipe's current credentials stay valid until the pipe has the
	// new ones.
	name := s.user
	if renew || sink.ExplicitUser || !slices.Contains(accounts, name) {
		var suffix [2]byte
		rand.Read(suffix[:]) // never fails
		password := meta.GeneratePassword()
		name = fmt.Sprintf("%s%x", sql.PipeAccountPrefix(s.source.id, s.name), suffix)
		options = credentials(name, password)
		s.sinkSetup = []string{"CREATE USER " + quoted(name) + " PASS " + literal(password) + " SYSINFO 0"}
	}

	grants := opts.grantStatements(s.pipe, name, databases)
	if s.noRemovals {
		if grants, err = opts.siteStatements(ctx, s.pipe, sink, name, databases); err != nil {
			return nil, err
		}
	}
	s.sink, s.sinkSetup = sink, append(s.sinkSetup, grants...)
	s.sinkCleanup = dropUsers(slices.DeleteFunc(accounts, func(old string) bool { return old == name }))
	return options, nil
}

// grantStatements returns the statements that grant account the privileges that p needs once opts
// is applied. existing lists the databases of the sink. The pipe creates the others, and gets
// REPLICATE on them as their creator.
func (opts StartOptions) grantStatements(p pipe, account string, existing []string) (statements []string) {
	grant := func(database string) {
		statements = append(statements, (&sql.Grant{Privilege: sql.Replication, On: sql.Scope{Database: database}, User: account}).String())
	}
	createsDatabases, importsUsers := opts.All || p.shipsAll(), opts.Users || p.copiesUsers
	if createsDatabases {
		grant("") // on all databases
	} else {
		for _, name := range union(meta.ParseDatabaseList(p.databases).Databases, opts.Databases) {
			if slices.Contains(existing, name+p.suffix) {
				grant(name + p.suffix)
			} else {
				createsDatabases = true
			}
		}
	}
	return append(statements, (&sql.AlterUser{
		Name:    account,
		Account: sql.Account{CreateDB: &createsDatabases, ImportUsers: &importsUsers},
	}).String())
}

// planAccountRemoval drops the generated accounts of a pipe that is removed, if the command
// has logged in to its sink. Otherwise applyChanges prints the statement: the sink may be gone.
func (t *Tool) planAccountRemoval(ctx context.Context, s *pipeChange) error {
	s.abandonsAccount = true
	sink := t.openedSink(s.pipe)
	if sink == nil {
		return nil
	}
	if isSuper, err := sink.isSuperUser(ctx); !isSuper {
		return err
	}
	accounts, err := s.accountsAt(ctx, sink)
	s.abandonsAccount = false
	s.sink, s.sinkCleanup = sink, dropUsers(accounts)
	return err
}

// openedSink returns the sink of p if the command has logged in to it already, else nil.
func (t *Tool) openedSink(p pipe) *cluster {
	if i := slices.IndexFunc(t.opened, p.hasSink); i >= 0 {
		return t.opened[i]
	}
	return nil
}

func dropUsers(names []string) (statements []string) {
	for _, name := range names {
		statements = append(statements, (&sql.DropUser{Name: name}).String())
	}
	return statements
}

// credentials returns the pipe options for an account. sql.PipeSink would not print the password.
func credentials(user, password string) []string {
	return []string{pipeOption("sink.user", user), pipeOption("sink.password", password)}
}
