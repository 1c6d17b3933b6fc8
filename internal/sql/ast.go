package sql

import (
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file declares Statement and the syntax trees of most statements. ddl.go, account.go,
// query.go and show.go parse them, and print.go prints most of them. The other statements are
// declared next to their parsers, in alter.go, balance.go, insert.go, pipe.go and undrop.go.

// Statement is a parsed statement. Every implementation is a pointer to a struct of this package.
// PropertiesOf describes how it is run.
type Statement interface {
	// String returns the statement in a canonical form that parses to an equal statement, except
	// that passwords are masked, so the result is safe to log. An Insert returns its original text.
	String() string
	// Permissions returns the permissions that the statement requires, or nil if it requires none. An
	// Insert returns those for the table that Next found last.
	Permissions() []Permission
}

// TableName names a table. Database is empty if the name is unqualified.
type TableName struct {
	Database string
	Name     string
}

// EndPoint is the address of a host. Port is zero if the statement omits it.
type EndPoint struct {
	Host string
	Port uint16
}

// CreateDnode is CREATE DNODE 'fqdn:port' [PROOF 'digits'], or one of its alternative forms.
type CreateDnode struct {
	EndPoint EndPoint
	Proof    string // identifies the data directory to admit; empty if omitted
}

// DropDnode is DROP DNODE. Exactly one of ID and EndPoint is set.
type DropDnode struct {
	ID       uint32
	EndPoint EndPoint
	Force    bool // FORCE has no effect: an offline dnode is dropped without it
	Unsafe   bool // UNSAFE: accept the loss of data that has no other replica
}

// RestoreDnode is RESTORE DNODE id [PROOF 'digits'].
type RestoreDnode struct {
	ID    uint32
	Proof string // see CreateDnode.Proof
}

// AlterSecret is ALTER CLUSTER SECRET, which generates a new secret for the hosts of the cluster.
type AlterSecret struct{}

// TrustArbitrator is ALTER CLUSTER TRUST ARBITRATOR 'fingerprint', which accepts a replaced arbitrator or spare.
type TrustArbitrator struct{ Fingerprint string }

// TrustClock is ALTER CLUSTER TRUST CLOCK, which makes the host that runs it accept a clock jump.
type TrustClock struct{}

// AlterClusterName is ALTER CLUSTER NAME. An empty Name removes the name.
type AlterClusterName struct{ Name string }

// CompareReplicas is ALTER CLUSTER COMPARE REPLICAS, which starts a comparison of all replicas.
type CompareReplicas struct{}

// DrillPassed is ALTER CLUSTER DRILL PASSED, by which tnode drill records its success.
type DrillPassed struct{}

// CreateMnode is CREATE MNODE ON DNODE id.
type CreateMnode struct{ Dnode uint32 }

// DropMnode is DROP MNODE ON DNODE id.
type DropMnode struct{ Dnode uint32 }

// CreateDatabase is CREATE DATABASE. Given lists the options that the statement sets explicitly,
// except those that have a field here. Options is the result of applying them to the defaults.
type CreateDatabase struct {
	Name          string
	IfNotExists   bool
	Options       DatabaseOptions
	Given         []Setting
	DegradeAfter  time.Duration // DEGRADE: how long writes are refused before one copy is enough
	MaxSilence    time.Duration // MAX_SILENCE: how long no rows may arrive before an alarm
	MaxBackfill   time.Duration // MAX_BACKFILL: the greatest age of a row from an account without WRITE
	DefaultPolicy string        // DEFAULT_POLICY: its name as a retention policy of InfluxDB
	ReadOnly      bool          // READONLY 1
	NoReplicate   bool          // REPLICATE 0
	Changes       ChangeOptions
	Restored      bool // RESTORED: tnode restore is about to fill it
}

// AlterDatabase is ALTER DATABASE. Pass Given to Apply with the database's current options.
type AlterDatabase struct {
	Name  string
	Given []Setting
}

// DropDatabase is DROP DATABASE.
type DropDatabase struct {
	Name     string
	IfExists bool
	Purge    bool // it does not go to the trash
}

// Use is USE db.
type Use struct{ Database string }

// CreateTable is CREATE TABLE or CREATE STABLE with a column list. It creates a super table if Tags
// is not empty. Columns[0] is a TIMESTAMP.
type CreateTable struct {
	Table       TableName
	IfNotExists bool
	Columns     []col.Column
	Tags        []col.Column
	TTLDays     uint32
}

// CreateChildTables is CREATE TABLE t USING st TAGS (...), for one or more tables.
type CreateChildTables struct {
	Tables []ChildTable
}

// ChildTable is the definition of one table in a CreateChildTables.
type ChildTable struct {
	Table       TableName
	IfNotExists bool
	Using       Using
}

// Using is a USING clause: a super table and values for its tags.
type Using struct {
	Table TableName
	Tags  []string // the tag of each element of Values; empty means all tags, in order
	// Values are constant expressions. TimeContext.Scalar evaluates them.
	Values  []Expr
	TTLDays uint32 // of the table that the clause creates
}

// DropTable is DROP TABLE or DROP STABLE.
type DropTable struct {
	Stable bool // the statement is DROP STABLE, which applies only to super tables
	Tables []DroppedTable
}

// DroppedTable is one of the tables of a DropTable.
type DroppedTable struct {
	Table    TableName
	IfExists bool
}

// Describe is DESCRIBE t.
type Describe struct{ Table TableName }

// ShowKind identifies the variant of a SHOW statement.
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
	ShowVariables        // the settings of the responding host
	ShowClusterVariables // the settings that must be equal on all hosts
	ShowClusterDatabases // databases with their options and state
	ShowDnodeVariables   // the settings of the host Show.Dnode
	ShowUsers
	ShowGrants
	ShowFailovers
	ShowLeases
	ShowSenders
	ShowStreams
	ShowAlarms
	ShowTransactions
	ShowBalancePlan
	ShowArbgroups
	ShowArbitrators
	ShowCreateDatabase
	ShowCreateTable
	ShowCreateStable
	ShowDroppedDatabases
	ShowDroppedTables
	ShowDeletes
	ShowTags
	ShowViews
	ShowPipes
	ShowReplicationStreams
	ShowReplicationTasks
	ShowReplicationMetrics
	ShowReplicationSkips
	ShowReplicationDatabases
	ShowReplicationSources
	ShowReplicationSites
	ShowReplicationMode
	ShowPlacement
	ShowQueries
	ShowSummaries
	ShowDiskUsage
	ShowTopics
	ShowFunctions
	ShowCreateView
	ShowAlarmRules
	ShowValueAlarms
)

// Show is a SHOW statement. Kind determines which of the other fields apply.
type Show struct {
	Kind          ShowKind
	Database      string    // the db in SHOW db.TABLES, SHOW CREATE DATABASE db, etc.; empty means the current one
	Table         TableName // ShowCreateTable, ShowCreateStable, ShowCreateView, ShowTags, ShowSummaries
	Normal, Child bool      // ShowTables: list only normal tables, or only child tables
	Like          string    // ShowTables, ShowStables, ShowViews: the name pattern; empty matches all
	Dnode         uint32    // ShowDnodeVariables; ShowVnodes: zero means all
	Last          Duration  // ShowReplicationMetrics; zero means since the hosts started
}

// CreateUser is CREATE USER u PASS 'p', with optional account settings.
type CreateUser struct {
	IfNotExists    bool // an existing account is no error, and stays unchanged
	Name, Password string
	Account        Account
}

// AlterUser is ALTER USER u, with a new password, other settings or both.
type AlterUser struct {
	Name     string
	Password string // empty leaves the password unchanged
	Account  Account
}

// Account holds the account settings in a statement. A field is nil if the statement omits it.
type Account struct {
	Enable   *bool // the account may log in
	Sysinfo  *bool // the account may view the state of the cluster
	CreateDB *bool // the account may create databases

	ImportUsers *bool // a pipe that uses the account may import users and grants
	Super       *bool // the account is an administrator
}

// DropUser is DROP USER u.
type DropUser struct{ Name string }

// Privilege is a bit set of the operations that a grant allows.
type Privilege uint8

// The privileges.
const (
	Read Privilege = 1 << iota
	Write
	Replication   // REPLICATE, for pipes and restore; implies Read and Write
	Inserting     // INSERT, the part of Write that removes and renames nothing
	Uploading     // UPLOAD, the part of Replication that a pipe without removals needs
	Acknowledging // ACK, for ACK ALARM; All includes it without naming it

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

// Scope is the object of a grant: one table, one database if Table is empty, or all databases if
// both fields are empty.
type Scope struct{ Database, Table string }

// Select is a query. A UNION sets only Unions, OrderBy, SLimit and Limit.
type Select struct {
	Distinct    bool
	Tags        bool // SELECT TAGS: one row per table, even for empty tables
	Items       []Item
	From        *Source // nil without FROM
	Where       Expr    // nil without WHERE
	PartitionBy []Expr
	Interp      *Interp // nil without RANGE
	Window      *Window // nil without a window clause
	GroupBy     []Expr
	Having      Expr    // nil without HAVING
	Unions      []Union // all branches of a UNION, which is left-associative
	OrderBy     []Order
	SLimit      *Limit // limits groups
	Limit       *Limit // limits rows

	// NewestFirst reverses the time order of the plain rows within each partition, so that LIMIT keeps
	// the newest. SQL has no syntax for it; only the translation of InfluxQL sets it.
	NewestFirst bool
	// Stored marks a part of a stored view. It may predate a rule, and must keep running.
	Stored bool
}

// Union is one branch of a UNION.
type Union struct {
	All   bool // UNION ALL joins it to the preceding branches; unused in the first branch
	Query *Select
}

// Explain is EXPLAIN [ANALYZE] query.
type Explain struct {
	Analyze bool
	Query   *Select
}

// InsertSelect is INSERT INTO t [(column, ...)] query.
type InsertSelect struct {
	Table   TableName
	Columns []string // empty means all columns, in table order
	Query   *Select
}

// KillQuery is KILL QUERY 'id'.
type KillQuery struct{ ID string }

// Item is one column of a result.
type Item struct {
	Expr  Expr
	Alias string // empty if there is no alias
	Text  string // the expression as written
}

// Source is the FROM clause of a query, or one side of a join. Exactly one of Table, Query and
// Join is set, except that ExpandViews adds the Query of a view to its name. A join has no alias.
type Source struct {
	Table TableName
	Query *Select
	Join  *Join
	Alias string
}

// Join is Left JOIN Right ON On.
type Join struct {
	Kind        JoinKind
	Left, Right *Source
	On          Expr // nil for a comma, and for an inner join without ON
}

// JoinKind selects the sides of a join whose unmatched rows are kept.
type JoinKind uint8

// The kinds of join.
const (
	JoinInner JoinKind = iota
	JoinLeft
	JoinRight
	JoinFull
)

// WindowKind identifies the variant of a window clause.
type WindowKind uint8

// The kinds of window, with the fields of Window that they use.
const (
	WindowInterval WindowKind = iota // INTERVAL(Width, Offset) SLIDING(Sliding) FILL(Fill, Values)
	WindowSession                    // SESSION(Column, Gap)
	WindowState                      // STATE_WINDOW(Column) TRUE_FOR(TrueFor)
	WindowEvent                      // EVENT_WINDOW START WITH Start END WITH End TRUE_FOR(TrueFor)
	WindowCount                      // COUNT_WINDOW(Count, Step)
)

// Window is a window clause. Kind determines which of the other fields apply. Its durations may
// have the unit UnitTicks.
type Window struct {
	Kind WindowKind

	Width      Duration
	Offset     Duration // zero if omitted
	AutoOffset bool     // the offset is AUTO
	Sliding    Duration // zero if omitted; windows then do not overlap
	Fill       Fill
	Values     []Expr // the values of FILL(VALUE, ...) and FILL(VALUE_F, ...)

	Column      Expr
	Gap         Duration
	Start, End  Expr
	Count, Step int64    // 1 <= Step <= Count; Step equals Count if omitted
	TrueFor     Duration // zero if omitted
}

// Interp is RANGE(From, To) EVERY(Every) FILL(Fill, Values).
type Interp struct {
	From, To Expr     // To is nil for a single instant
	Every    Duration // may be omitted only if To is nil; may have the unit UnitTicks
	Fill     Fill
	Values   []Expr
}

// Fill selects the result for windows that contain no rows.
type Fill uint8

// The fill modes.
const (
	FillNone Fill = iota // empty windows are omitted
	FillNull
	FillPrev
	FillNext
	FillLinear
	FillValue
	FillNullForced  // NULL_F: like FillNull, even if the whole range has no rows
	FillValueForced // VALUE_F: like FillValue, even if the whole range has no rows
	FillNear        // the nearest row; only with RANGE
)

// Order is one key of ORDER BY.
type Order struct {
	Expr  Expr
	Desc  bool
	Nulls Nulls
}

// Nulls selects the position of NULLs in a sort order.
type Nulls uint8

// The sort positions of NULLs.
const (
	NullsDefault Nulls = iota
	NullsFirst
	NullsLast
)

// Limit is LIMIT count OFFSET offset, or SLIMIT count SOFFSET offset.
type Limit struct {
	Count  uint64
	Offset uint64
}
