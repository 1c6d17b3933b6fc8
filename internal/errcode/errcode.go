// Package errcode names the error codes that a data host returns to clients.
//
// The numbers are the low 16 bits of TDengine's codes. Drivers act on them, hosts send them to each
// other, and the metadata stores some, so a number never changes. Each number has one name. The
// constants are untyped, because errors and protocols hold them in integers of several types.
//
// The comments of the constants are written for users, because a test generates docs/reference/error-codes.md
// from them. The first line quotes the texts by which Help recognizes the error, and the last line cites the
// remedy. Package outcome knows which errors may be retried.
//
// Package client repeats the codes that it needs, because it imports nothing from this module.
package errcode

// LoginThrottled is in the text of an AuthFailure whose password was not checked. TDengine has no code for that.
const LoginThrottled = "too many wrong passwords"

// Availability and resources.
const (
	// CutOff reads "Unable to establish connection".
	// The host cannot reach the rest of its cluster. It refuses statements, so that there are never two masters.
	// See tnode help reference/alarms#cut_off.
	CutOff = 0x000B

	// OutOfService reads "mnode(s) out of service".
	// The data has no master at the moment, or the host is starting or stopping. If that lasts, run `tnode status`.
	// See tnode help reference/alarms#no_master.
	OutOfService = 0x0020

	// Damaged reads "data on disk is damaged".
	// A disk has lost rows that the statement needs.
	// See tnode help repair/disks#the-rows-cannot-be-fetched.
	Damaged = 0x0104

	// Internal reads "Internal error".
	// The query has met a bug in tnode.
	// See tnode help repair/troubleshooting#report-a-bug.
	Internal = 0x0110

	// QueryTimeout reads "Query timed out".
	// The query ran for longer than `queryTimeout`. Select a shorter time range or fewer tables, or raise that key.
	// See tnode help data/queries#find-out-why-a-query-is-slow.
	QueryTimeout = 0x022C

	// Killed reads "Query killed".
	// A query was stopped with `KILL QUERY`, or a long change was cancelled or parked. A stopped `DELETE` may have deleted
	// some of its rows. `SHOW TRANSACTIONS` lists a parked change.
	// See tnode help reference/sql#kill-transaction.
	Killed = 0x022D

	// CatalogFull reads "not enough memory for tables".
	// The definitions of the tables have reached `catalogMemory`. Existing tables still accept rows.
	// See tnode help reference/limitations#when-a-limit-is-reached.
	CatalogFull = 0x03B1

	// Conflict reads "Conflict transaction not completed" or "was accepted and continues in the background".
	// Another change is in progress or came first, or the state of the cluster does not allow this one. If the text says
	// that the statement was accepted or recorded, **do not repeat it**: it completes by itself, and `SHOW TRANSACTIONS`
	// shows what it waits for.
	// See tnode help operate/monitoring#read-the-status.
	Conflict = 0x03D3

	// Superseded reads "the database has new vgroups".
	// A split replaced the vgroup while the statement ran. Run the statement again.
	// See tnode help reference/balancing#splits.
	Superseded = 0x0522

	// NoMemory reads "Query buffer limit has reached".
	// The statement needs more memory than it can get. If other queries use that memory, try again later.
	// See tnode help data/queries#fix-a-query-that-runs-out-of-memory.
	NoMemory = 0x070B

	// UnknownOutcome reads "outcome unknown".
	// A host failed, or did not answer, while it ran the statement.
	// See tnode help reference/client-failover#which-statements-are-retried.
	UnknownOutcome = 0x0903

	// NotReady reads "Sync not ready to propose".
	// The master changed before it had stored the statement.
	// See tnode help data/clients#survive-a-failover.
	NotReady = 0x0911

	// Restoring reads "Sync leader is restoring".
	// The host replaced its copy of the data while the statement read it.
	// See tnode help data/clients#survive-a-failover.
	Restoring = 0x0914

	// Busy reads "Sync write stall" or "not enough disk space".
	// A disk is full, or the host has too much work. The text says which.
	// See tnode help repair/disks#the-disk-is-full-of-my-data.
	Busy = 0x0917
)

// Accounts and permissions.
const (
	// LoginFailed has no fixed text.
	// A login at `/rest/login` has failed. Check the user name and the password.
	// See tnode help operate/tls-and-passwords#a-lost-password.
	LoginFailed = 0x0003

	// UserExists reads "User already exists".
	// An account has that name. Choose another name, or change the account with `ALTER USER`.
	// See tnode help reference/sql#alter-user.
	UserExists = 0x0350

	// InvalidUser reads "Invalid user".
	// No account has that name, the name is not allowed, or there are too many accounts or grants. `SHOW USERS` lists the
	// accounts.
	// See tnode help reference/sql#create-user.
	InvalidUser = 0x0351

	// InvalidPass reads "Invalid password".
	// The new password is not allowed. It needs 8 to 255 bytes.
	// See tnode help reference/security#generated-passwords.
	InvalidPass = 0x0352

	// AuthFailure reads "Authentication failure".
	// The user name or the password is wrong, or the account is disabled. After many wrong passwords, a host refuses the
	// right one too for a while.
	// See tnode help operate/tls-and-passwords#a-lost-password.
	AuthFailure = 0x0357

	// Denied reads "Permission denied".
	// The account lacks a privilege. The text names it.
	// See tnode help reference/security#required-privileges.
	Denied = 0x2644
)

// Malformed HTTP requests.
const (
	// NoAuth reads "no auth info input".
	// The request has no user name and password. With curl, add `-u USER`.
	// See tnode help data/clients#query-and-write-with-curl.
	NoAuth = 0x1105

	// EmptyRequest reads "request is empty".
	// The request has no content. Send the statement as the body of a POST.
	// See tnode help data/clients#query-and-write-with-curl.
	EmptyRequest = 0x1106

	// NoStatement reads "no sql input".
	// The request has no statement. Send it as the body of a POST.
	// See tnode help data/clients#query-and-write-with-curl.
	NoStatement = 0x1107

	// BadLoginPath has no fixed text.
	// The path of a login is not `/rest/login/USER/PASSWORD`.
	// See tnode help reference/security#authentication.
	BadLoginPath = 0x110A

	// Unreadable has no fixed text.
	// The body of the request is incomplete or malformed. If a `tnode` command sent it, check that the command has the
	// version of the hosts.
	// See tnode help operate/upgrade#older-releases.
	Unreadable = 0x1121

	// AuthScheme reads "invalid type of Authorization".
	// The header `Authorization` has an unknown scheme. Use `Basic`.
	// See tnode help reference/security#authentication.
	AuthScheme = 0x1122

	// AuthBasic reads "invalid basic Authorization".
	// The text after `Basic` is not `USER:PASSWORD` in Base64.
	// See tnode help reference/security#authentication.
	AuthBasic = 0x1124

	// AuthTaosd reads "invalid taosd Authorization".
	// The text after `Taosd` is not a token from `/rest/login`.
	// See tnode help reference/security#authentication.
	AuthTaosd = 0x1125
)

// Hosts, vgroups and databases.
const (
	// NoQuery reads "Invalid query id".
	// The query has ended, or belongs to another account. `SHOW QUERIES` lists the running ones.
	// See tnode help data/queries#stop-a-query.
	NoQuery = 0x030C

	// DnodeExists reads "Dnode already exists".
	// The cluster already has a host with that name and port.
	// See tnode help repair/replace-hardware#replace-a-host.
	DnodeExists = 0x0330

	// NoDnode reads "Dnode does not exist".
	// The cluster has no such host, or the host that you asked has not joined a cluster. `SHOW DNODES` lists the hosts.
	// See tnode help getting-started/set-up#problems-at-the-first-start.
	NoDnode = 0x0331

	// NoVgroup reads "Vgroup does not exist".
	// The number of the vgroup is wrong, or its database was just dropped. `SHOW VGROUPS` lists the vgroups.
	// See tnode help reference/sql#show.
	NoVgroup = 0x0332

	// MnodeMaster reads "Cannot drop mnode which is leader".
	// The only host of a cluster cannot be removed.
	// See tnode help operate/scaling#remove-a-host.
	MnodeMaster = 0x0333

	// OutOfDnodes reads "more dnodes are needed".
	// The cluster has, or would be left with, fewer hosts than a database has replicas. Add a host, or lower `REPLICA`.
	// See tnode help operate/scaling#add-a-host.
	OutOfDnodes = 0x0334

	// DatabaseExists reads "Database already exists".
	// A database has that name. Choose another name, or add `IF NOT EXISTS`.
	// See tnode help reference/sql#create-database.
	DatabaseExists = 0x0381

	// Options reads "Invalid database options".
	// The name or the options of the database are not allowed, or there are too many databases.
	// See tnode help reference/sql#create-database.
	Options = 0x0382

	// NoDatabase reads "Database not exist".
	// No database has that name. `SHOW DATABASES` lists them. A dropped database may still be in the trash.
	// See tnode help repair/restore#after-a-wrong-drop.
	NoDatabase = 0x0388

	// Creating reads "Database in creating status".
	// The database is still being created. Wait until `SHOW TRANSACTIONS` no longer lists it.
	// See tnode help reference/sql#create-database.
	Creating = 0x0396

	// Replica reads "Invalid replica".
	// The number of replicas is not from 1 to 4, or does not suit another option.
	// See tnode help operate/scaling#change-the-number-of-replicas.
	Replica = 0x03B7

	// OutOfVnodes reads "Vnodes exhausted".
	// A host would have more vgroups than `supportVnodes` allows. Dropped databases count until they are purged.
	// See tnode help reference/limitations#when-a-limit-is-reached.
	OutOfVnodes = 0x03BA

	// NoTransaction reads "Transaction not exist".
	// The change has ended, or its number is wrong. `SHOW TRANSACTIONS` lists the changes in progress.
	// See tnode help reference/sql#kill-transaction.
	NoTransaction = 0x03D1

	// StreamExists reads "Stream already exists".
	// A stream has that name, perhaps in another database. Choose another name, or drop that stream first.
	// See tnode help data/rollups#change-a-stream.
	StreamExists = 0x03F0

	// NoStream reads "Stream not exist".
	// No stream has that name. `SHOW STREAMS` lists them.
	// See tnode help reference/sql#drop-stream.
	NoStream = 0x03F1

	// NotAdmitted has no fixed text.
	// The cluster refuses a host, because the host was dropped, has another data directory than before, or runs a version
	// that is too old. The text says which.
	// See tnode help repair/replace-hardware#replace-a-host.
	NotAdmitted = 0x0408
)

// Tables and their schemas.
const (
	// StableExists reads "super table already exists".
	// A super table has that name. Choose another name, or add `IF NOT EXISTS`.
	// See tnode help reference/sql#create-stable.
	StableExists = 0x0360

	// NoStable reads "super table does not exist".
	// The database has no super table of that name. `SHOW STABLES` lists them.
	// See tnode help reference/sql#create-stable.
	NoStable = 0x0362

	// NoTag reads "tag does not exist".
	// The super table has no tag of that name. `DESCRIBE` lists its tags.
	// See tnode help reference/sql#describe.
	NoTag = 0x036A

	// TableExists reads "table already exists".
	// A table has that name. Choose another name, or add `IF NOT EXISTS`.
	// See tnode help reference/sql#create-table.
	TableExists = 0x0603

	// OtherStable reads "does not belong to that super table".
	// A table of that name belongs to another super table, or to none. Correct `USING`, or choose another table name.
	// See tnode help reference/sql#insert.
	OtherStable = 0x061D

	// ColumnName reads "Invalid column name" or "column does not exist".
	// The table has no such column or tag. `DESCRIBE` lists them. A name with capitals needs backquotes.
	// See tnode help reference/names#capitals.
	ColumnName = 0x2602

	// NoTable reads "Table does not exist".
	// The database has no table of that name. `SHOW plant.STABLES` and `SHOW plant.TABLES` list those of the database `plant`.
	// A name with capitals needs backquotes, and a collector's table exists only after its first row.
	// From `UNDROP` or `UNDELETE`, the error means that the trash does not have the data.
	// See tnode help reference/names#capitals.
	NoTable = 0x2603

	// TagCount reads "Tags number not matched".
	// `TAGS` has more or fewer values than there are tags. Name the tags that you give, as in `USING pumps (site) TAGS
	// ('quay')`.
	// See tnode help data/alter-tables#alter-a-table.
	TagCount = 0x260D

	// DuplicateColumn reads "Duplicated column names" or "a column or tag of that name already exists".
	// Each column and tag of a table needs a name of its own.
	// See tnode help reference/sql#alter-table.
	DuplicateColumn = 0x263C

	// FirstColumn reads "Illegal first column".
	// The first column of a table must be a `TIMESTAMP`.
	// See tnode help reference/sql#create-table.
	FirstColumn = 0x2641

	// CannotDrop reads "cannot drop the timestamp column".
	// A table needs its timestamp and one other column, and a super table also needs one tag.
	// See tnode help reference/sql#alter-table.
	CannotDrop = 0x264A

	// NotWider reads "MODIFY can only increase the length".
	// A text column can only become longer, and an integer column only a `DOUBLE`. For any other change, rename the column
	// and add a new one.
	// See tnode help data/alter-tables#alter-a-table.
	NotWider = 0x264B
)

// Values.
const (
	// Value reads "Invalid value type" or "Value out of range".
	// A value does not fit its column, such as a word in a `DOUBLE` or 300 in a `TINYINT`. The text names the column.
	// See tnode help reference/sql#types.
	// With `rows discarded`, the timestamps of some rows were ambiguous or too fine, and all other rows are stored.
	// See tnode help reference/sql#insert.
	Value = 0x0216

	// LineSyntax has no fixed text.
	// A line of line protocol is malformed.
	// See tnode help reference/line-protocol#status-codes.
	LineSyntax = 0x021B

	// OutOfRange reads "Value out of range".
	// A number or a duration in the statement is too large or too small for its place, or a local time occurs twice or never.
	// See tnode help reference/sql#types.
	OutOfRange = 0x0224

	// Timestamp reads "timestamp out of range" or "older than KEEP allows".
	// The row is older than `KEEP` or `MAX_BACKFILL` allows, or too far in the future. If the date in the text is wrong,
	// check the device's clock, and whether it sends numbers in the database's `PRECISION`. If the date is right, lengthen
	// that option, or `maxFutureTime`.
	// See tnode help data/tables#set-how-long-rows-are-kept.
	Timestamp = 0x060B

	// ValueType reads "Invalid value type" or "wrong value type".
	// A value cannot be converted to the type that is needed in its place.
	// See tnode help reference/sql#types.
	ValueType = 0x2605

	// ColumnCount reads "Illegal number of columns".
	// A row has more or fewer values than there are columns, for example after `ADD COLUMN`. Name the columns in the
	// `INSERT`.
	// See tnode help data/alter-tables#alter-a-table.
	ColumnCount = 0x263F

	// ValueTooLong reads "Value too long".
	// A text is longer than its column or tag. Make that longer with `MODIFY COLUMN` or `MODIFY TAG`.
	// See tnode help data/alter-tables#alter-a-table.
	ValueTooLong = 0x2653
)

// Statements.
const (
	// NotSupported reads "is not supported in this version" or "are not supported in this version".
	// The statement uses a feature that tnode does not have. In place of `UPDATE`, write the row again with the same timestamp.
	// See tnode help reference/limitations#sql-and-clients.
	NotSupported = 0x0100

	// Invalid reads "Invalid parameters".
	// A name, an address or another parameter is wrong. The text says which, and often what to write instead.
	// See tnode help reference/sql.
	Invalid = 0x0118

	// TooLong reads "SQL statement too long" or "statement too large".
	// A statement may have at most 1 MiB. Send the rows in several statements, or import them from a file.
	// See tnode help data/csv#import-a-file.
	TooLong = 0x0219

	// Syntax reads "syntax error".
	// The statement is not valid SQL. The text shows where the mistake begins. A name that is a keyword needs backquotes.
	// See tnode help reference/sql.
	Syntax = 0x2600

	// Incomplete reads "Incomplete SQL statement".
	// The statement ends too early. Check its quotes and brackets.
	// See tnode help reference/sql.
	Incomplete = 0x2601

	// NameTooLong reads "Name or password too long".
	// The user name or the password is too long. The text gives the limit.
	// See tnode help reference/sql#create-user.
	NameTooLong = 0x2610

	// NoPassword reads "Password can not be empty".
	// An account needs a password of 8 to 255 bytes.
	// See tnode help reference/sql#create-user.
	NoPassword = 0x2611

	// Port reads "Port should be an integer from 1 to 65535".
	// The port of a host is not a valid number.
	// See tnode help reference/sql#create-dnode.
	Port = 0x2612

	// EndPoint reads "Endpoint should be in the format of".
	// Write a host as its name and its port, as in `'b.example.com:6030'`.
	// See tnode help reference/sql#create-dnode.
	EndPoint = 0x2613

	// DatabaseNotChosen reads "Database not specified".
	// The statement does not say in which database the table is. Write `plant.pumps` instead of `pumps`.
	// See tnode help data/clients#query-and-write-with-curl.
	DatabaseNotChosen = 0x2616

	// Identifier reads "Invalid identifier name".
	// A name is empty or too long, or has a character that is not allowed.
	// See tnode help reference/names#dots-and-length.
	Identifier = 0x2617

	// DatabaseOpt reads "Invalid database option".
	// The value of an option is not allowed, or the option cannot be changed after the database is created.
	// See tnode help reference/sql#alter-database.
	DatabaseOpt = 0x2619

	// DeleteWhere reads "DELETE takes one time range".
	// `DELETE` accepts only a time range and conditions on tags. It cannot select rows by their values.
	// It also refuses a bound that is not certainly a time: write the time in quotes.
	// See tnode help data/alter-tables#delete-rows.
	DeleteWhere = 0x2655
)

// Queries.
const (
	// Operand reads "Invalid operation".
	// An operator does not accept the type of its operand. Convert the operand with `CAST`.
	// See tnode help reference/sql#expressions.
	Operand = 0x0200

	// NoFunction reads "Function does not exist".
	// The name of a function is misspelled, or tnode does not have it.
	// See tnode help reference/functions.
	NoFunction = 0x0374

	// Ambiguous reads "Column ambiguously defined" or "Not unique table/alias".
	// A name matches several columns or tables. Give them different aliases.
	// See tnode help reference/sql#join.
	Ambiguous = 0x2604

	// AggregateHere reads "Illegal use of an aggregate".
	// An aggregate such as `AVG` is in a clause that does not allow one. To filter by its result, use `HAVING` instead of
	// `WHERE`.
	// See tnode help reference/sql#select.
	AggregateHere = 0x2608

	// Position reads "There is no column".
	// `ORDER BY` or `GROUP BY` has a number that is not a position in the select list.
	// See tnode help reference/sql#select.
	Position = 0x2609

	// NotInGroupBy reads "Not a single-group group function".
	// The query has `GROUP BY`, and selects a column that is neither listed there nor inside an aggregate.
	// See tnode help reference/sql#select.
	NotInGroupBy = 0x260A

	// NotGrouped reads "Not a single-group group function".
	// The query selects an aggregate and a plain column. Put the column into an aggregate such as `LAST`, or into
	// `PARTITION BY`.
	// See tnode help reference/sql#select.
	NotGrouped = 0x260C

	// IntervalWidth reads "is finer than the database's precision".
	// The window is shorter than the unit of the database's timestamps. Use a longer one.
	// See tnode help reference/sql#windows.
	IntervalWidth = 0x2615

	// GroupInterval reads "GROUP BY and WINDOW-clause can't be used together".
	// With `INTERVAL` or another window, write `PARTITION BY` instead of `GROUP BY`.
	// See tnode help reference/sql#windows.
	GroupInterval = 0x2624

	// NestedAggregate reads "Aggregate functions do not support nesting".
	// One aggregate is inside another. Compute the inner one in a subquery.
	// See tnode help reference/sql#select.
	NestedAggregate = 0x2627

	// StateType reads "STATE_WINDOW takes no".
	// The column has a type that cannot be a state. Convert it with `CAST` or `CASE`.
	// See tnode help reference/sql#windows.
	StateType = 0x2628

	// SessionGap reads "The gap of SESSION cannot be in months or years".
	// Give the gap in days or a shorter unit.
	// See tnode help reference/sql#windows.
	SessionGap = 0x262B

	// SessionColumn reads "SESSION takes the timestamp column".
	// The first argument of `SESSION` must be the timestamp of the table.
	// See tnode help reference/sql#windows.
	SessionColumn = 0x262C

	// IntervalOffset reads "must be shorter than INTERVAL" or "needs an INTERVAL of months or years".
	// The offset, which is the second argument of `INTERVAL`, does not suit the length of the window.
	// See tnode help reference/sql#windows.
	IntervalOffset = 0x262F

	// Sliding reads "is wider than INTERVAL".
	// The step of `SLIDING` must not be longer than the window.
	// See tnode help reference/sql#windows.
	Sliding = 0x2631

	// SlidingStep has no fixed text.
	// The step of `SLIDING` is too short for the window. The text gives the allowed range.
	// See tnode help reference/sql#windows.
	SlidingStep = 0x2632

	// UnionColumns reads "Query block has incorrect number of result columns".
	// The queries of a `UNION` must select the same number of columns.
	// See tnode help reference/sql#union.
	UnionColumns = 0x2634

	// SLimit reads "SLIMIT needs PARTITION BY or GROUP BY".
	// `SLIMIT` limits the number of partitions. To limit the rows, use `LIMIT`.
	// See tnode help reference/sql#select.
	SLimit = 0x2638

	// FillRange reads "Invalid time range for FILL".
	// `FILL` needs a start and an end time in `WHERE`, and can fill only a limited number of windows.
	// See tnode help reference/sql#windows.
	FillRange = 0x263B

	// MixedFunctions reads "Illegal use of a function".
	// The query combines functions that return different numbers of rows, such as `AVG` and `DIFF`. Move one into a
	// subquery.
	// See tnode help reference/sql#select.
	MixedFunctions = 0x264F

	// FillFunction reads "FILL cannot be used with".
	// `FILL` does not work with a function that returns several rows for a window, such as `TOP`.
	// See tnode help reference/sql#windows.
	FillFunction = 0x2657

	// NoWindow reads "Invalid window pseudo column" or "Invalid pseudo column".
	// `_wstart` and similar columns need a window such as `INTERVAL`, and are not allowed in `WHERE`.
	// See tnode help reference/sql#windows.
	NoWindow = 0x2658

	// InterpClause reads "EVERY(...) FILL(...) must be used together".
	// `INTERP` needs the clauses `RANGE`, `EVERY` and `FILL`, and `RANGE` needs `INTERP`.
	// See tnode help reference/sql#interp.
	InterpClause = 0x265D

	// ArgumentCount reads "Invalid number of parameters".
	// A function has too many or too few arguments.
	// See tnode help reference/functions.
	ArgumentCount = 0x2801

	// ArgumentType reads "Invalid parameter data type".
	// An argument of a function has the wrong type. Convert it with `CAST`.
	// See tnode help reference/functions.
	ArgumentType = 0x2802

	// ArgumentValue reads "Invalid parameter value".
	// A function does not accept the value of an argument.
	// See tnode help reference/functions.
	ArgumentValue = 0x2803

	// DuplicateTime reads "Duplicate timestamps not allowed".
	// A function such as `DIFF` got rows of several tables with the same time. Add `PARTITION BY tbname`.
	// See tnode help reference/functions#time-series-functions.
	DuplicateTime = 0x2805

	// ArgumentRange reads "Invalid parameter range".
	// An argument of a function is too large or too small.
	// See tnode help reference/functions.
	ArgumentRange = 0x2811
)

// Other errors.
const (
	// Uncoded has no fixed text.
	// The error has no code of its own, so its text gives the cause.
	// See tnode help repair/troubleshooting.
	Uncoded = 0xFFFF
)

// FromParser reports whether code is in the range of TDengine's parser, 0x2600 to 0x26FF.
func FromParser(code uint16) bool { return code&0xFF00 == Syntax }
