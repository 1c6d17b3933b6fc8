package op

import (
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file declares the statements that a vnode's Write accepts. They are plain values; codec.go
// encodes them, and package apply executes them. Hosts forward some as JSON, so field names are part of
// the wire format.
//
// Every vgroup of a database has a copy of each super table ("stable"). A statement that can affect one
// embeds Numbered, a number from the mnode by which each vgroup executes it exactly once. The mnode
// also timestamps changes to a super table; Dated wraps such a statement with that time.

// MaxStatementBytes limits one encoded statement. SQL text is at most 1 MiB, and a block is
// never larger than its source text, except for a few bytes per table.
const MaxStatementBytes = 2 << 20

// StatementID makes retries safe: a statement that is proposed twice with the same ID within
// apply.DedupTTL takes effect once (R46 in docs/internals/quorum.md). The host that receives the
// statement from the client assigns it. The zero value means no ID.
type StatementID struct {
	Boot uint64 // identifies one run of that host's process
	Seq  uint64 // counts the statements of that run
}

// IsZero reports whether the statement has no id.
func (i StatementID) IsZero() bool { return i == StatementID{} }

// importBoot is the Boot of the statements of an import. The mark changes no result of Apply.
const importBoot = 0x696d706f_72740001

// AsImport returns the ID that stands for i in an import. Boot is random, so the sums of two processes do not meet.
func (i StatementID) AsImport() StatementID {
	return StatementID{Boot: importBoot, Seq: i.Boot + i.Seq}
}

// IsImport reports whether AsImport has made i.
func (i StatementID) IsImport() bool { return i.Boot == importBoot }

// Statement is an operation that is applied atomically.
type Statement struct {
	ID StatementID
	Op Op
}

// Op is the operation of a statement, such as Insert or CreateTable.
type Op interface{ Kind() Kind }

type (
	// CreateStable creates a super table. Columns starts with the timestamp.
	CreateStable struct {
		Name        string
		Columns     []col.Column
		Tags        []col.Column
		IfNotExists bool
		Numbered
	}

	// CreateTable creates a plain table. Columns starts with the timestamp.
	CreateTable struct {
		Name        string
		Columns     []col.Column
		IfNotExists bool
		TTLDays     uint32
	}

	// CreateChild creates a table that takes its columns from a super table.
	CreateChild struct {
		Name        string
		Using       Using
		IfNotExists bool
		// SchemaHash identifies the super table schema that the tags were parsed for. Zero matches any.
		SchemaHash catalog.SchemaHash

		StableID catalog.ObjectID `json:"-"` // the id of the super table; set by the leader
	}

	// Trash drops a table, or a super table with its children. Undrop can restore it until it is
	// purged. With a zero Grace it is purged immediately.
	Trash struct {
		Name          string
		Stable        bool
		IfExists      bool
		catalog.Grace // when it is dropped, and until when the trash keeps it
		Numbered
	}

	// Undrop restores from the trash the table or super table with the given name and drop time.
	// It fails with fault.ErrNameTaken if the name is in use. A child whose name is in use stays in the
	// trash.
	Undrop struct {
		Name    string
		Dropped int64 // the drop time in Unix milliseconds, as in catalog.Grace
		Numbered
	}

	// Purge permanently removes a table or super table from the trash.
	Purge Undrop

	// SetTags changes tags of a child table.
	SetTags struct {
		Table string
		Names []string
		Tags  []col.Value
	}

	// SetTTL changes catalog.Table.TTL.Days of a plain or child table.
	SetTTL struct {
		Table string
		Days  uint32
	}

	// Insert stores rows. If a row with the same timestamp exists, only the named columns are
	// overwritten.
	Insert struct{ Tables []TableRows }
)

// Using names a super table and the tag values of a child table. If TagNames is nil, Tags is in the
// order of the super table. Tags that are not named are NULL.
type Using struct {
	Stable   string
	TagNames []string
	Tags     []col.Value
	TTLDays  uint32
}

// HasTTL reports whether an insert sets the TTL of any table that it creates.
func HasTTL(tables []TableRows) bool {
	for i := range tables {
		if u := tables[i].Using; u != nil && u.TTLDays != 0 {
			return true
		}
	}
	return false
}

// TableRows holds the rows for one table. Rows may be in any order and have any subset of the
// table's columns, which are matched by name. Among rows with equal timestamps, the last one wins.
// If Using is set, a missing table is created, and an existing one must belong to that super table.
type TableRows struct {
	Table string
	Using *Using
	Rows  *col.Rows
	// From and To select this table's rows if several tables share Rows. A zero To selects all.
	From, To int
	// SchemaHash identifies the schema that Rows and the tags were laid out for. If the table has
	// another schema, the statement fails with fault.ErrSchemaChanged.
	SchemaHash catalog.SchemaHash `json:"Shape"`
	// HLCTime and Origin are the version of the rows. Restore sets them to a version that it
	// has reserved. Zero means the version of the statement.
	HLCTime hlc.Timestamp `json:"Stamp"`
	Origin  id.Cluster
	// Saved has older versions for single rows, by timestamp. All mentions of a table must share it.
	// It requires Origin and SkipNulls.
	Saved map[int64]block.Version `json:"-"`

	SkipNulls bool             `json:"-"` // a NULL leaves its cell unchanged
	ID        catalog.ObjectID `json:"-"` // if not zero, another table of that name is refused
	// Handle is nil, or a result of looking up Table on this host. It only saves time; see catalog.Finder.
	Handle *catalog.Table `json:"-"`
}

// Span returns the range [from, to) of t.Rows that belongs to the table.
func (t *TableRows) Span() (from, to int) {
	if t.To == 0 {
		return 0, t.Rows.Len()
	}
	return t.From, t.To
}

// Result is the result of a successful statement.
type Result struct {
	Rows    int64 // rows stored
	Existed bool  // IF NOT EXISTS or IF EXISTS made the statement a no-op
}

// Numbered marks a statement that every vgroup of a database executes exactly once, however often
// and however late it arrives. Numbers are unique in the cluster and never reused; zero means
// that the statement is not numbered. Statement ids are not sufficient, because they expire after
// 30 seconds and a vgroup may be unavailable for days.
type Numbered struct {
	Number uint64
	// Floor is a low-water mark: all statements with smaller numbers have finished in all
	// vgroups. They are never executed again, and their records can be deleted.
	Floor uint64
}

// Alter changes a column or tag. It writes one record, however many rows and child tables there
// are, because blocks carry their schema version and tag values have fixed slots. An insert that
// was encoded before an Alter therefore keeps its meaning after it.
type Alter struct {
	Name   string
	Stable bool // Name is a super table, not a plain table
	sql.Alteration
	Numbered

	// Convert lets MODIFY COLUMN turn an integer column into DOUBLE. Earlier
	// releases have logged and refused such statements, and a replay must refuse them again.
	Convert bool
}

// Delete deletes the rows in a time range that were written before it, including rows that
// arrive later from another cluster.
type Delete struct {
	Table  string
	Stable bool // Table is a super table; delete from its children
	// Tables, if set, filters the tables. It is evaluated when SelectTables or Write is called.
	Tables     func(*catalog.Table) bool
	SchemaHash catalog.SchemaHash // as in TableRows
	Range      block.Range        // taken literally: the zero Range is empty
	Rows       int64              // the row count to report, fixed so that retries agree; see vnode.Vnode.CountRowsToDelete
	Numbered

	// Grace, if not zero, keeps the rows for UNDELETE. Text describes the statement.
	Grace catalog.Grace `json:",omitzero"`
	Text  string        `json:",omitzero"`

	// The leader sets the remaining fields.
	Filtered bool               `json:"-"` // Tables has been evaluated
	TableIDs []catalog.ObjectID `json:"-"` // the tables that it matched, ascending
	More     bool               `json:"-"` // further entries follow, and the last one completes Numbered
	NoStart  bool               `json:"-"` // the statement has no start time, so rollups treat it like KEEP
}

// SetKeep sets the retention period (KEEP) of the vgroup.
type SetKeep struct {
	Keep time.Duration
	// Grace is how long the rows that a shorter Keep hides stay on disk. Until then a longer
	// Keep brings them back. A full disk ends the grace period early.
	Grace time.Duration
	Numbered

	Wall hlc.Timestamp `json:"-"` // the wall clock; set by the leader
}

// Every vgroup of a database has a copy of each super table, and all copies must be equal. The
// mnode therefore orders and timestamps all changes of a super table, including those that a
// pipe delivers.

// Date is the HLC timestamp at which the mnode accepted a statement about a super table.
type Date struct {
	HLCTime hlc.Timestamp `json:"Stamp"`
	Piped   bool          // the database had an outgoing pipe then
	Wide    bool          `json:",omitzero"` // the schema may become wide (sql.IsWide)
}

// Dated is a CreateStable, Alter, ExtendStables, Trash, Undrop, MergeStable or AlignStable with its date.
type Dated struct {
	Date
	Op Op
}

// Wrap returns op with the date. It returns op unchanged if d is zero or op takes no date.
func (d Date) Wrap(op Op) Op {
	if d.HLCTime == 0 || !op.Kind().datable() {
		return op
	}
	return Dated{d, op}
}

// MergeStable merges another cluster's state of a super table into the local one.
type MergeStable struct {
	Definition    []byte // the output of SchemaDef.Append
	catalog.Grace        // applies if the merge drops the super table; zero purges it
	Numbered
}

// AlignStable repairs this vgroup's copy of a super table when the vgroups of a database disagree.
// State is one element of the result of apply.PlanAlignment, and all statements of one plan have the
// same Number. It is idempotent, and does nothing after a statement with a larger Number.
type AlignStable struct {
	State         []byte // if empty, the statement only updates whether the database has outgoing pipes
	catalog.Grace        // for a table that is dropped because it has the name of a live super table
	Numbered
}

// Targets returns the tables that a DELETE covers now. ok is false if the name is not in use.
func (op Delete) Targets(c *catalog.Catalog) (tables []*catalog.Table, ok bool) {
	s := c.Stable(op.Table)
	if s == nil || !op.Stable || !op.Filtered {
		tables, schema := c.Named(op.Table, op.Stable)
		filteredOut := func(t *catalog.Table) bool { return op.Filtered && !slices.Contains(op.TableIDs, t.ID) }
		return slices.DeleteFunc(tables, filteredOut), schema != nil
	}
	for _, of := range op.TableIDs {
		if t := c.TableByID(of); t != nil && t.Stable == s {
			tables = append(tables, t)
		}
	}
	return tables, true
}
