// Package errcode names the error codes that a data host returns to clients.
//
// The numbers are the low 16 bits of TDengine's codes. Drivers act on them, hosts send them to each
// other, and the metadata stores some, so a number never changes. Each number has one name. The
// constants are untyped, because errors and protocols hold them in integers of several types.
//
// Package client repeats the codes that it needs, because it imports nothing from this module.
package errcode

// Uncoded is the code of errors that have none.
const Uncoded = 0xFFFF

// LoginThrottled is in the text of an AuthFailure whose password was not checked. TDengine has no code for that.
const LoginThrottled = "too many wrong passwords"

// Availability and resources. Package outcome knows which of these errors may be retried.
const (
	CutOff         = 0x000B // the host cannot reach the rest of its cluster
	OutOfService   = 0x0020 // for example, a group has no master
	Damaged        = 0x0104 // a disk has lost the rows
	Internal       = 0x0110
	QueryTimeout   = 0x022C
	Killed         = 0x022D // the statement was cancelled or parked
	CatalogFull    = 0x03B1 // a host has reached catalogMemory
	Conflict       = 0x03D3 // another change is in progress, or came first
	Superseded     = 0x0522 // a split has replaced the vgroup
	NoMemory       = 0x070B // the statement needs more memory than it can get
	UnknownOutcome = 0x0903 // the statement may or may not have taken effect
	NotReady       = 0x0911 // the proposal was lost in a leader change
	Restoring      = 0x0914 // a snapshot replaced the replica's state during a read
	Busy           = 0x0917 // the statement was not run, for lack of memory, disk space or room in a queue
)

// Accounts and permissions.
const (
	LoginFailed = 0x0003 // at /rest/login
	UserExists  = 0x0350
	InvalidUser = 0x0351
	InvalidPass = 0x0352
	AuthFailure = 0x0357
	Denied      = 0x2644 // the account lacks a permission
)

// HTTP requests that are rejected before their statement is parsed.
const (
	NoAuth       = 0x1105 // the request has no credentials
	EmptyRequest = 0x1106
	NoStatement  = 0x1107
	BadLoginPath = 0x110A
	Unreadable   = 0x1121 // the body cannot be read
	AuthScheme   = 0x1122 // an unknown scheme in the Authorization header
	AuthBasic    = 0x1124 // malformed credentials of the scheme Basic
	AuthTaosd    = 0x1125 // malformed credentials of the scheme Taosd
)

// Hosts, vgroups and databases.
const (
	NoQuery        = 0x030C
	DnodeExists    = 0x0330
	NoDnode        = 0x0331
	NoVgroup       = 0x0332
	MnodeMaster    = 0x0333
	OutOfDnodes    = 0x0334
	DatabaseExists = 0x0381
	Options        = 0x0382 // invalid options of a database
	NoDatabase     = 0x0388 // the database does not exist
	Creating       = 0x0396 // the database is still being created
	Replica        = 0x03B7 // an invalid number of replicas
	OutOfVnodes    = 0x03BA // a host has reached supportVnodes
	NoTransaction  = 0x03D1
	StreamExists   = 0x03F0
	NoStream       = 0x03F1
	NotAdmitted    = 0x0408 // the host is not admitted to the cluster
)

// Tables and their schemas.
const (
	StableExists    = 0x0360
	NoStable        = 0x0362
	NoTag           = 0x036A
	TableExists     = 0x0603
	OtherStable     = 0x061D // the table does not belong to that super table
	ColumnName      = 0x2602 // an invalid or unknown column
	NoTable         = 0x2603
	TagCount        = 0x260D
	DuplicateColumn = 0x263C
	FirstColumn     = 0x2641 // the first column is not a TIMESTAMP
	CannotDrop      = 0x264A // the column or tag cannot be dropped
	NotWider        = 0x264B // a column can only be widened
)

// Values.
const (
	Value        = 0x0216 // a value that does not fit its column
	LineSyntax   = 0x021B // invalid line protocol
	OutOfRange   = 0x0224 // a number is out of range
	Timestamp    = 0x060B // a timestamp is older than KEEP, or too far in the future
	ValueType    = 0x2605
	ColumnCount  = 0x263F // more or fewer values than columns
	ValueTooLong = 0x2653
)

// Statements.
const (
	NotSupported      = 0x0100 // a TDengine feature that this version does not support
	Invalid           = 0x0118 // an invalid name, end point or other parameter
	TooLong           = 0x0219 // the statement is too long
	Syntax            = 0x2600
	Incomplete        = 0x2601
	NameTooLong       = 0x2610 // a user name or password is too long
	NoPassword        = 0x2611
	Port              = 0x2612
	EndPoint          = 0x2613
	DatabaseNotChosen = 0x2616 // neither the table name nor the request specifies a database
	Identifier        = 0x2617
	DatabaseOpt       = 0x2619
	DeleteWhere       = 0x2655 // a condition that DELETE does not support
)

// Queries.
const (
	Operand         = 0x0200 // an operand of the wrong type
	NoFunction      = 0x0374
	Ambiguous       = 0x2604 // a name that matches several columns
	AggregateHere   = 0x2608 // an aggregate in a place that does not allow one
	Position        = 0x2609 // ORDER BY or GROUP BY a position that does not exist
	NotInGroupBy    = 0x260A
	NotGrouped      = 0x260C // an ungrouped column mixed with aggregates
	IntervalWidth   = 0x2615
	GroupInterval   = 0x2624 // GROUP BY together with INTERVAL
	NestedAggregate = 0x2627
	StateType       = 0x2628
	SessionGap      = 0x262B
	SessionColumn   = 0x262C
	IntervalOffset  = 0x262F
	Sliding         = 0x2631 // SLIDING wider than its window
	SlidingStep     = 0x2632 // any other invalid argument of SLIDING
	UnionColumns    = 0x2634 // the branches of a UNION have different columns
	SLimit          = 0x2638 // SLIMIT without partitions
	FillRange       = 0x263B // FILL without a bounded time range
	MixedFunctions  = 0x264F
	FillFunction    = 0x2657
	NoWindow        = 0x2658 // _wstart or a similar column without a window
	InterpClause    = 0x265D
	ArgumentCount   = 0x2801
	ArgumentType    = 0x2802 // a function argument of the wrong type
	ArgumentValue   = 0x2803
	DuplicateTime   = 0x2805 // a function that needs distinct timestamps got equal ones
	ArgumentRange   = 0x2811
)

// FromParser reports whether code is in the range of TDengine's parser, 0x2600 to 0x26FF.
func FromParser(code uint16) bool { return code&0xFF00 == Syntax }
