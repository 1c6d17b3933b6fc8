package sql

// This file defines Permission, and the permissions that the statements of ast.go and INSERT
// require. A Privilege is stored in a grant; a Right is required by a statement. The executor
// compares the two.

// Right is a kind of permission that a statement can require. The zero value is the strictest, so
// a Permission that sets no right is restricted to super users.
type Right uint8

// The rights.
const (
	RightSuper    Right = iota // manage accounts, hosts, the arbitrator and databases
	RightAccount               // change the account Permission.User; requires being that user or a super user
	RightCreateDB              // create databases
	RightSysinfo               // view the state of the cluster
	RightRead                  // read rows of Permission.On
	RightInsert                // write rows of Permission.On, and create and widen tables in it
	RightWrite                 // also delete, drop, rename and set tags
	RightDescribe              // view the schema of Permission.On; any privilege on it or on a part of it suffices
	RightNone                  // granted to every authenticated account

	RightReplicate   // use the pipe and restore endpoints for the database of Permission.On
	RightUpload      // use the pipe endpoints for that database, without removals
	RightImportUsers // import users and grants through a pipe
	RightReadAll     // read all databases, including future ones
	RightAck         // acknowledge the alarms on Permission.On
	// RightReadRecords is RightRead on the change log, for a query that selects only the records of readable tables.
	RightReadRecords
)

// Writes reports whether r is needed to change rows or tables.
func (r Right) Writes() bool { return r == RightInsert || r == RightWrite }

// Permission is one permission that a statement requires. The executor checks it before doing anything
// else.
type Permission struct {
	Right Right
	On    TableName // no Name means the whole database; no Database means the session's database
	// Stable is the super table that USING names, if any.
	Stable string
	User   string // the account to change, for RightAccount
}

// InformationSchema is the name of the database whose tables expose the catalog.
const InformationSchema = "information_schema"

var superUserOnly = []Permission{{Right: RightSuper}}

// Permissions implements Statement.
func (*CreateDnode) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*DropDnode) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*RestoreDnode) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*AlterSecret) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*TrustArbitrator) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*TrustClock) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*CompareReplicas) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*AlterClusterName) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*DrillPassed) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*CreateMnode) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*DropMnode) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*AlterDatabase) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*DropDatabase) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*CreateUser) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*DropUser) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*Grant) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement.
func (*Revoke) Permissions() []Permission { return superUserOnly }

// Permissions implements Statement: an account may change its own password. Package access excludes collectors.
func (s *AlterUser) Permissions() []Permission {
	if s.Account != (Account{}) {
		return superUserOnly
	}
	return []Permission{{Right: RightAccount, User: s.Name}}
}

// Permissions implements Statement.
func (s *CreateDatabase) Permissions() []Permission {
	if s.DegradeAfter != 0 || s.ReadOnly || !s.Changes.IsZero() { // as in ALTER DATABASE
		return superUserOnly
	}
	return []Permission{{Right: RightCreateDB}}
}

// Permissions implements Statement.
func (s *Use) Permissions() []Permission {
	return []Permission{{Right: RightDescribe, On: TableName{Database: s.Database}}}
}

// Permissions implements Statement.
func (s *CreateTable) Permissions() []Permission {
	return []Permission{s.Table.onDatabase(RightInsert)}
}

// Permissions implements Statement.
func (s *CreateChildTables) Permissions() []Permission {
	perms := make([]Permission, 0, len(s.Tables))
	for _, t := range s.Tables {
		perms = append(perms, Permission{Right: RightInsert, On: t.Table, Stable: t.Using.Table.Name})
	}
	return perms
}

// Permissions implements Statement. An account that may write rows of one table may not drop it.
func (s *DropTable) Permissions() []Permission {
	perms := make([]Permission, 0, len(s.Tables))
	for _, t := range s.Tables {
		perms = append(perms, t.Table.onDatabase(RightWrite))
	}
	return perms
}

// onDatabase returns a Permission for right r on the entire database of t.
func (t TableName) onDatabase(r Right) Permission {
	return Permission{Right: r, On: TableName{Database: t.Database}}
}

// Permissions implements Statement.
func (s *Describe) Permissions() []Permission {
	return []Permission{{Right: RightDescribe, On: s.Table}}
}

// Permissions implements Statement.
func (s *Show) Permissions() []Permission {
	on := s.Table
	if s.Database != "" {
		on.Database = s.Database
	}
	for _, k := range shows {
		if k.kind == s.Kind {
			return []Permission{{Right: k.right, On: on}}
		}
	}
	return superUserOnly
}

// Permissions implements Statement.
func (s *Select) Permissions() (perms []Permission) {
	for _, t := range s.Tables() {
		right := RightRead
		if t.Database == InformationSchema { // lists only objects visible to the account
			right = RightNone
		}
		perms = append(perms, Permission{Right: right, On: t})
	}
	return perms
}

// Permissions implements Statement.
func (s *Explain) Permissions() []Permission { return s.Query.Permissions() }

// Permissions implements Statement.
func (s *InsertSelect) Permissions() []Permission {
	return append([]Permission{{Right: RightInsert, On: s.Table}}, s.Query.Permissions()...)
}

// Permissions implements Statement. The executor checks that the account owns the query.
func (*KillQuery) Permissions() []Permission { return nil }

// Permissions implements Statement. It covers only the current target, and is nil before the first Next.
func (s *Insert) Permissions() []Permission {
	if s.tables == 0 {
		return nil
	}
	return []Permission{s.target.Permission()}
}

// Permission returns the permission required to write rows to the target.
func (t *Target) Permission() Permission {
	n := Permission{Right: RightInsert, On: t.Table}
	if t.Using != nil {
		n.Stable = t.Using.Table.Name
	}
	return n
}
