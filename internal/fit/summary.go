package fit

import (
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// The bookkeeping columns of a summary, the target of a rollup. Their names are part of the data format.
const (
	RowCountColumn  = "_n"   // the number of source rows in the window
	WindowEndColumn = "_end" // the end of the window
)

// CountColumn returns the column of a summary that has the number of values of a source column.
func CountColumn(source string) string { return DerivedName(source, RowCountColumn+"_"+source) }

// DerivedName returns name, which contains that of a column, or a hashed form if it is too long.
func DerivedName(column, name string) string {
	if maxBytes := MaxDerivedBytes(column); len(name) > maxBytes {
		return HashedName(name, maxBytes)
	}
	return name
}

// IsSummary reports whether a rollup has written a super table with these columns, here or in another cluster.
func IsSummary(columns []col.Column) bool {
	end := sql.FindColumn(columns, nil, WindowEndColumn)
	return end > 0 && columns[end].Type == col.TypeTimestamp && sql.FindColumn(columns, nil, RowCountColumn) > 0
}

// IsBookkeeping reports whether a column of a summary is one of those above.
func IsBookkeeping(column string) bool {
	return column == RowCountColumn || column == WindowEndColumn || strings.HasPrefix(column, RowCountColumn+"_")
}

// FunctionSeparator joins a field and a function in a summary. With a single underscore, MAX of the field temp
// would collide with a field temp_max.
const FunctionSeparator = "__"

// ResultColumn returns the column of a summary that has a function of a field, such as flow__max.
func ResultColumn(field, function string) string {
	return DerivedName(field, field+FunctionSeparator+function)
}
