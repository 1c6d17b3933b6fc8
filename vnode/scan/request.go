package scan

import (
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file declares the two kinds of query on a replica: a scan, which returns rows (scan.go), and an
// aggregation (aggregate.go). Requests hold functions, so they never leave the process.

// Request selects the rows of a Scan.
type Request struct {
	// Table names a table or a super table. The rows of a super table are returned one child
	// table at a time, in order of name.
	Table string
	// SchemaHash identifies the schema that the request was planned with. If the table has another
	// schema, the request fails with fault.ErrSchemaChanged.
	SchemaHash catalog.SchemaHash
	// Tables, if set, selects child tables of a super table.
	Tables func(*catalog.Table) bool
	Range  block.Range
	// Columns lists the columns to return, in order; nil means all. The timestamp is always
	// included. The list must contain every column that Filter reads.
	Columns []string
	// Filter, if set, is called for each batch and clears keep[i] to reject row i. It must not
	// retain rows.
	Filter func(t *catalog.Table, rows *sql.Rows, keep []bool)
	// Descending returns the rows of each table in descending time order.
	Descending bool
	// Limit, if positive, is the maximum number of rows per table, counted after Filter.
	Limit int
}

// Yield receives a batch of at most BatchRows rows of one table, sorted by time. The batch is
// valid until Yield returns. If Yield returns an error, the scan stops and returns that error.
type Yield func(t *catalog.Table, rows *sql.Rows) error

// BatchRows is the maximum number of rows in a batch of a scan. Batches of wide rows are smaller.
const BatchRows = 4096

// AggregateRequest requests the count, min, max, sum, first and last of columns. Table, SchemaHash,
// Tables and Range are as in Request.
type AggregateRequest struct {
	Table      string
	SchemaHash catalog.SchemaHash
	Tables     func(*catalog.Table) bool
	Range      block.Range
	Columns    []string // the columns to aggregate; if nil, only rows are counted
	// Filter is as in Request, and sees the columns in Columns. Setting it forces every block
	// to be read. Filter and Group are called concurrently, each goroutine with different tables.
	Filter func(t *catalog.Table, rows *sql.Rows, keep []bool)
	// Window, if set, returns the window [start, end) that contains a timestamp. It must return
	// the same window for every timestamp in it. If it is nil, all of Range is one window.
	Window func(ts int64) (start, end int64)
	// Group, if set, returns the group key for the rows of a table. If it is nil, the key is "".
	Group func(*catalog.Table) string
	// Memory, if set, is called with the number of additional bytes before the result grows. An
	// error aborts the request. It is called concurrently.
	Memory func(bytes int64) error
	// GroupRows, if set, replaces Group and stores the group key of each row in keys. Like
	// Filter, it sees the columns in Columns and forces every block to be read.
	GroupRows func(t *catalog.Table, rows *sql.Rows, keys []string)
}
