package fault

import (
	"errors"
	"fmt"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file lists the errors of a replica, and the codes under which Apply records a refused statement.
// A code and its error have the same name, except for the prefix Err.
//
// A delivery is a batch of changes that a pipe brings from another cluster.

// Errors that a statement or a read can return. Nothing was stored unless the error documents otherwise.
var (
	ErrNoTable      = errors.New("table does not exist")
	ErrTableExists  = errors.New("table already exists")
	ErrNoStable     = errors.New("super table does not exist")
	ErrStableExists = errors.New("super table already exists")
	ErrNoColumn     = errors.New("column does not exist")
	ErrColumnExists = errors.New("a column or tag of that name already exists")
	ErrNoTag        = errors.New("tag does not exist")
	// ErrOtherStable means that USING names a super table that an existing table does not belong to.
	ErrOtherStable = errors.New("table already exists and does not belong to that super table: correct USING, or choose another table name")
	// Errors of Alter.
	ErrCannotDrop = errors.New("cannot drop the timestamp column, the only other column or the only tag: " +
		"ADD another one first, or RENAME it")
	ErrNotWider = errors.New("MODIFY can only increase the length of a text type or, once all hosts are upgraded, " +
		"turn an integer column into DOUBLE: " +
		"for another type or a shorter length, ADD a new column or tag")
	ErrTableLimit = errors.New("a table is limited to 32768 columns with 960 KiB of names and types, " +
		"and to 1024 tags, including dropped ones, and to 16 KiB of tag values; " +
		"a plain table, and any table before all hosts are upgraded, may declare 4096 columns of 64 KiB and 128 tags of 16 KiB; " +
		"JSON is allowed only as the sole tag")
	// Errors of Undrop and Purge.
	ErrNotInTrash = errors.New("table is not in the trash: see SHOW DROPPED TABLES; " +
		"use UNDROP STABLE to restore the child tables of a dropped super table")
	ErrNoDeletion = errors.New("no such DELETE can be undone: SHOW DELETES lists those that can, with their tables; " +
		"otherwise restore the rows from a backup")
	ErrStableInTrash = errors.New("its super table is also dropped: UNDROP the super table first")
	ErrNameTaken     = errors.New("another table has that name now: copy the dropped table with UNDROP TABLE ... AS; " +
		"for a super table, see tnode help repair/restore")
	// ErrExpiredHere is returned by Restore for rows that expired here under a shorter KEEP.
	ErrExpiredHere = errors.New("these rows expired here under a shorter KEEP, " +
		"and a pipe would overwrite newer values with the restored ones " +
		"on the other cluster. A pipe from that cluster refills them; otherwise restore with --as, or leave them out with --from")
	// ErrSchemaChanged means that the table's columns were altered while the statement was in
	// flight. It is safe to retry.
	ErrSchemaChanged = errors.New("table was altered concurrently")
	ErrOutOfRange    = errors.New("timestamp out of range")
	ErrTooLong       = errors.New("value too long")
	ErrWrongType     = errors.New("wrong value type")
	ErrBadStatement  = errors.New("invalid statement")
	// ErrTooLarge means that the statement exceeds op.MaxStatementBytes.
	ErrTooLarge = errors.New("statement too large")
	// ErrDiskSpace means that a disk is low on space, so statements that add data are refused.
	ErrDiskSpace = errors.New("not enough disk space")
	// ErrCatalogFull means that a host has no memory left for more tables, columns or tags.
	ErrCatalogFull = errors.New("not enough memory for tables")
	// ErrClosed means that the replica was closed. Nothing was proposed.
	ErrClosed = errors.New("replica closed")
	// ErrReplaced means that a snapshot from another replica replaced the state during a read.
	// The read can be retried.
	ErrReplaced = errors.New("replica state was replaced by a snapshot during the read")
	// ErrSuperseded means that the vgroup was split. Send the statement to its successors.
	ErrSuperseded = errors.New("the database has new vgroups")
	// ErrSealed means that a split is about to supersede the vgroup. Retry the statement on this
	// vgroup with the same ID.
	ErrSealed     = errors.New("the database is switching to new vgroups: see SHOW TRANSACTIONS")
	errStaleBatch = errors.New("split batch was superseded by a later one")
	// ErrGap means that the log lacks some changes that a pipe has missed. The pipe must resync.
	ErrGap = errors.New("the log has a gap, or a statement requires a full resync")
	// ErrStaleDelivery means that the stream checkpoint or the tables have changed since the
	// delivery was built.
	ErrStaleDelivery = errors.New("the delivery is stale")
	// ErrUndescribed means that a delivery has rows of an unknown table. See delta.Sink.Describe.
	ErrUndescribed = errors.New("rows were sent without their table definition")
	// ErrAhead means that a delivery must wait, because its HLC timestamps are too far in the
	// future and later local writes would inherit them.
	ErrAhead = errors.New("the source's HLC timestamps are more than an hour ahead")

	// ErrFenced means that a statement belongs to a pass of a rollup that a later pass has replaced.
	ErrFenced = errors.New("another pass of the stream has taken over")

	// ErrCorrupt means that stored or received bytes are malformed.
	ErrCorrupt = store.ErrCorrupt
	// ErrDamaged means that a disk returned different data than was written.
	ErrDamaged = store.ErrDamaged
	// ErrDiskFailure means that a read failed because the whole file system is failing. The rows
	// are not necessarily lost. Retry the read, on another host if there is one.
	ErrDiskFailure = errors.New("a replica's file system is failing: see SHOW ALARMS")
	// ErrNewer means that the data was written by a newer version in a format that this version
	// cannot read. The replica stops, because skipping the data would make it diverge.
	ErrNewer = unpack.ErrNewer
)

// OtherStableError returns an ErrOtherStable that names the table and the super table of USING.
func OtherStableError(table, stable string) error {
	return fmt.Errorf("%s USING %s: %w", table, stable, ErrOtherStable)
}

// Code is the result code of a statement, as stored in the dedup window (vnode/apply/dedup.go). Zero is
// success. The numbers are part of the on-disk format.
type Code uint8

// The codes. Each but None stands for the error of the same name.
const (
	None Code = iota
	NoTable
	TableExists
	NoStable
	StableExists
	NoColumn
	ColumnExists
	NoTag
	SchemaChanged
	BadStatement
	NotInTrash
	StableInTrash
	NameTaken
	Sealed
	StaleBatch
	CannotDrop
	NotWider
	TableLimit
	_ // unused
	StaleDelivery
	Fenced
)

var codeErrors = [...]error{
	None:          nil,
	NoTable:       ErrNoTable,
	TableExists:   ErrTableExists,
	NoStable:      ErrNoStable,
	StableExists:  ErrStableExists,
	NoColumn:      ErrNoColumn,
	ColumnExists:  ErrColumnExists,
	NoTag:         ErrNoTag,
	SchemaChanged: ErrSchemaChanged,
	BadStatement:  ErrBadStatement,
	NotInTrash:    ErrNotInTrash,
	StableInTrash: ErrStableInTrash,
	NameTaken:     ErrNameTaken,
	Sealed:        ErrSealed,
	StaleBatch:    errStaleBatch,
	CannotDrop:    ErrCannotDrop,
	NotWider:      ErrNotWider,
	TableLimit:    ErrTableLimit,
	StaleDelivery: ErrStaleDelivery,
	Fenced:        ErrFenced,
}

// Err returns the error for the caller, or nil for None.
func (c Code) Err() error {
	if int(c) >= len(codeErrors) {
		return fmt.Errorf("%w (outcome %d)", ErrBadStatement, c)
	}
	return codeErrors[c]
}

// ValueError converts an error of package sql about a value to ErrTooLong or ErrWrongType.
func ValueError(err error) error {
	refusal := ErrWrongType
	if e, ok := errors.AsType[*sql.Error](err); ok && e.Code == errcode.ValueTooLong {
		refusal = ErrTooLong
	}
	return WithDetail(refusal, err)
}

// WithDetail returns refusal followed by the text of cause, or nil if cause is nil. It does not
// wrap cause: a client would be shown only the *sql.Error, without the context around it.
func WithDetail(refusal, cause error) error {
	if cause == nil {
		return nil
	}
	return fmt.Errorf("%w: %s", refusal, cause.Error())
}
