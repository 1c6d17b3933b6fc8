package sql

// Statement is one parsed statement: a pointer to one of the structs of this
// package that say so.
type Statement interface {
	// String is the statement in one spelling, which parses to an equal
	// statement; an Insert gives its own text. Passwords are hidden, so what it
	// returns may be logged.
	String() string
	// Needs is what whoever sends the statement must be allowed; nil: nothing. An
	// Insert says it for each table that Next finds.
	Needs() []Need
}

// TableName names a table. Database is empty where the statement named none.
type TableName struct {
	Database string
	Name     string
}

// EndPoint is the address of a host. Port is zero where the statement named
// none.
type EndPoint struct {
	Host string
	Port uint16
}

// CreateDnode is CREATE DNODE 'fqdn:port' [PROOF 'digits'] and its other spellings.
type CreateDnode struct {
	EndPoint EndPoint
	Proof    string // which directory is meant; empty: not said
}

// DropDnode is DROP DNODE, by number or by end point: exactly one is set.
type DropDnode struct {
	ID       uint32
	EndPoint EndPoint
	Force    bool // drop an offline one
	Unsafe   bool // accept that data without another replica is lost
}

// RestoreDnode is RESTORE DNODE id [PROOF 'digits'].
type RestoreDnode struct {
	ID    uint32
	Proof string // as CreateDnode's
}

// AlterSecret is ALTER CLUSTER SECRET: the cluster draws another one for its hosts.
type AlterSecret struct{}

// TrustClock is ALTER CLUSTER TRUST CLOCK: the host that runs it accepts a jump of its clock.
type TrustClock struct{}

// AlterArbitrator is ALTER CLUSTER ARBITRATOR 'host:port', or ” for none: then
// EndPoint is zero. It is ours.
type AlterArbitrator struct{ EndPoint EndPoint }

// CreateMnode is CREATE MNODE ON DNODE id.
type CreateMnode struct{ Dnode uint32 }

// DropMnode is DROP MNODE ON DNODE id.
type DropMnode struct{ Dnode uint32 }

// CreateDatabase is CREATE DATABASE. Options holds the defaults where the
// statement says nothing; Given is what it says.
type CreateDatabase struct {
	Name        string
	IfNotExists bool
	Options     DatabaseOptions
	Given       []Setting
	Unpiped     bool // REPLICATE 0
	Restored    bool // RESTORED: tnode restore is about to fill it
}

// AlterDatabase is ALTER DATABASE. Apply Given to the options in force.
type AlterDatabase struct {
	Name  string
	Given []Setting
}

// DropDatabase is DROP DATABASE.
type DropDatabase struct {
	Name     string
	IfExists bool
}

// Use is USE db.
type Use struct{ Database string }

// CreateTable is CREATE TABLE or CREATE STABLE with columns. It makes a super
// table if Tags is not empty. Columns[0] is a TIMESTAMP.
type CreateTable struct {
	Table       TableName
	IfNotExists bool
	Columns     []Column
	Tags        []Column
}

// CreateChildTables is CREATE TABLE t USING st TAGS (...), for one or more.
type CreateChildTables struct {
	Tables []ChildTable
}

// ChildTable says how one child table is made.
type ChildTable struct {
	Table       TableName
	IfNotExists bool
	Using       Using
}

// Using names a super table and gives values of its tags.
type Using struct {
	Table TableName
	Tags  []string // which tags Values are for; empty: all, in order
	// Values are constants: what a Scalar can be made of.
	Values []Expr
}

// DropTable is DROP TABLE or DROP STABLE.
type DropTable struct {
	Stable bool // DROP STABLE was written: only super tables are meant
	Tables []DroppedTable
}

// DroppedTable is one of the tables of a DropTable.
type DroppedTable struct {
	Table    TableName
	IfExists bool
}

// Describe is DESCRIBE t.
type Describe struct{ Table TableName }

// ShowKind says what a Show lists.
type ShowKind uint8

// The kinds of SHOW.
const (
	ShowDatabases ShowKind = iota + 1
	ShowTables
	ShowStables
	ShowDnodes
	ShowMnodes
	ShowVgroups
	ShowVnodes
	ShowCluster
	ShowClusterAlive
	ShowVariables        // of the host that answers
	ShowClusterVariables // those that must be equal on all hosts
	ShowClusterDatabases // with their options and state
	ShowDnodeVariables   // of host Dnode
	ShowUsers
	ShowGrants
	ShowFailovers
	ShowAlarms
	ShowTransactions
	ShowBalancePlan
	ShowArbgroups
	ShowCreateDatabase
	ShowCreateTable
	ShowCreateStable
	ShowDroppedDatabases
	ShowDroppedTables
	ShowTags
	ShowPipes
	ShowReplicationStreams
	ShowReplicationTasks
	ShowReplicationMetrics
	ShowReplicationSkips
	ShowReplicationDatabases
	ShowReplicationSources
)

// Show is SHOW, of any kind.
type Show struct {
	Kind          ShowKind
	Database      string    // SHOW db.TABLES and the like, SHOW CREATE DATABASE db; empty: the current one
	Table         TableName // ShowCreateTable, ShowCreateStable, ShowTags
	Normal, Child bool      // ShowTables: only plain ones, only those of super tables
	Like          string    // pattern of ShowTables, ShowStables; empty: all
	Dnode         uint32    // ShowDnodeVariables; ShowVnodes: zero means all
	Last          Duration  // ShowReplicationMetrics; zero: since the hosts started
}

// CreateUser is CREATE USER u PASS 'p', with what the account may do beside its
// grants.
type CreateUser struct {
	Name, Password string
	Account        Account
}

// AlterUser is ALTER USER u, with a new password, other settings or both.
type AlterUser struct {
	Name     string
	Password string // empty: as it is
	Account  Account
}

// Account is what a statement says of an account; nil: nothing.
type Account struct {
	Enable   *bool // it may log in
	Sysinfo  *bool // it may see the state of the cluster
	CreateDB *bool // it may create databases

	ImportUsers *bool // its pipe may bring users and grants
}

// DropUser is DROP USER u.
type DropUser struct{ Name string }

// Privilege is what a grant allows: a set of bits.
type Privilege uint8

// The privileges.
const (
	Read Privilege = 1 << iota
	Write
	Replication // REPLICATE: pipes and restore; it includes Read and Write

	All = Read | Write
)

// Grant is GRANT privilege ON db.table TO user.
type Grant struct {
	Privilege Privilege
	On        Scope
	User      string
}

// Revoke is REVOKE privilege ON db.table FROM user.
type Revoke Grant

// Scope is what a grant is about: one table, a database, or with no name at all
// every database.
type Scope struct{ Database, Table string }

// Select is a query.
type Select struct {
	Distinct    bool
	Tags        bool // one row for each table, whether it has rows or not
	Items       []Item
	From        *Source // nil: no FROM
	Where       Expr    // nil: everything
	PartitionBy []Expr
	Window      *Window // nil: no INTERVAL
	GroupBy     []Expr
	Having      Expr // nil: all groups
	OrderBy     []Order
	SLimit      *Limit // of groups
	Limit       *Limit // of rows
}

// Item is one column of a result.
type Item struct {
	Expr  Expr
	Alias string // empty: none given
	Text  string // the expression as written
}

// Source is what a query reads: a table, or the rows of another query.
type Source struct {
	Table TableName
	Query *Select // nil: Table
	Alias string
}

// Window is INTERVAL(width, offset) SLIDING(sliding) FILL(fill).
type Window struct {
	Width   Duration
	Offset  Duration // zero: none
	Sliding Duration // zero: windows do not overlap
	Fill    Fill
	Values  []Expr // of FILL(VALUE, ...)
}

// Fill says what stands for windows without rows.
type Fill uint8

// The fill modes.
const (
	FillNone Fill = iota // no line
	FillNull
	FillPrev
	FillNext
	FillLinear
	FillValue
)

// Order is one key of ORDER BY.
type Order struct {
	Expr  Expr
	Desc  bool
	Nulls Nulls
}

// Nulls says where NULLs are sorted.
type Nulls uint8

// The places of NULLs.
const (
	NullsDefault Nulls = iota
	NullsFirst
	NullsLast
)

// Limit is LIMIT count OFFSET offset, or the same of groups.
type Limit struct {
	Count  uint64
	Offset uint64
}
