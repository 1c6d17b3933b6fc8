package scan

import (
	"errors"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file declares the input and output of a Scanner (scan.go).

// BatchRows is the maximum number of rows in a batch of a scan. Batches of wide rows are smaller.
const BatchRows = 4096

// Timestamp is the argument of Visitor.Needs for the timestamp, which is never NULL.
const Timestamp = -1

// ErrStop stops a scan or walk early. It does not indicate a failure.
var ErrStop = errors.New("enough rows")

// Query selects the rows of a scan.
type Query struct {
	Name string // a table or a super table
	// SchemaHash, if not zero, identifies the schema that the query was planned with. If Name has
	// another schema, the scan fails with fault.ErrSchemaChanged.
	SchemaHash catalog.SchemaHash
	// Tables holds the table Name, or children of it, in the order in which they are visited. Writes
	// wait while the tables are opened, so a query should not list more than about 1,024.
	Tables     []*catalog.Table
	Columns    []string    // distinct names, without the timestamp; empty means none
	Range      block.Range // the zero Range covers all time
	Descending bool        // the time order within each table
	// FirstRows is a hint that the visitor probably stops each table after this many rows. Zero
	// means that it reads all rows.
	FirstRows int
}

// Visitor receives the result of a Query. The arguments of its functions are read-only, and are
// valid until the function returns.
type Visitor struct {
	// Table, if set, is called once before Tables[i] is read. Its result is intersected with the
	// range of the query. An empty result, including the zero Range, skips the table. Table is not
	// called for a table that has been dropped.
	Table func(i int) block.Range
	// Block, if set, may be offered a block whose rows are all live and within the range. All rows
	// that precede it in scan order have been delivered. If Block returns true, the block is not
	// decoded. Otherwise its rows are passed to Rows.
	Block func(*Summary) (done bool)
	// Rows receives 1 to BatchRows rows in scan order. ErrStop ends the current table. Any other
	// error ends the scan, which returns it.
	Rows func(*col.Rows) error
	// Needs, if set, lets the scan omit rows that have NULL in every column for which it returns true.
	// column is an index in Query.Columns, or Timestamp. A descending scan asks again as it proceeds.
	Needs func(column int) bool
	// Present, if set, lets the scan omit the columns that the stored rows lack. It is called before each
	// call of Block and Rows, with the ascending indexes in Query.Columns of the columns in that summary or
	// batch. nil means all of them.
	Present func(indexes []int)
	// Held, if set, receives the memory that the scan holds beside its batches, whenever that has grown:
	// overlapping blocks, also those that it merges in the head, rows that are padded with absent columns,
	// and the window of a descending scan.
	Held func(bytes int64)
}

// Summary describes a block that has not been decoded. First and Last always refer to ascending
// time, also in a descending scan.
type Summary struct {
	Rows        int
	First, Last int64           // timestamps
	Columns     []ColumnSummary // one for each of Query.Columns, unless Visitor.Present is set
}

// ColumnSummary describes one column of a block.
type ColumnSummary struct {
	Nulls int
	// HasValues reports whether the aggregates below are valid. It is false for texts, for a column
	// with a NaN, for a column with few values, and for large integers in a column that has become DOUBLE.
	HasValues bool
	// The aggregates cover the values that are not NULL. The Sum of integers is modulo 2^64.
	Min, Max, Sum, First, Last block.Scalar
}
