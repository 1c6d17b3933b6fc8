package query

import (
	"fmt"

	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file bounds the size of a result row by the declared types of its columns, so that a query
// can reserve memory for a batch before it reads the rows (reserve.go).

// maxRowWidth bounds the declared width of a result row. It admits the longest literal, and 25
// times the widest row of a super table. One row is the least that a query can hold at a time.
const maxRowWidth = 2 << 20

// maxJSONBytes is the width that is assumed for a text without a declared length: the limit of a JSON tag.
const maxJSONBytes = 16 << 10

// widthOf returns the most bytes that a value of a column takes in a part, which is the
// partial result of one vgroup.
func widthOf(c sql.Column) int {
	const fixed = 8
	switch {
	case c.Type.Storage() != sql.StoreBytes:
		return fixed
	case c.Type == sql.TypeJSON:
		return fixed + maxJSONBytes
	case c.Type == sql.TypeNChar:
		return fixed + 4*c.Length
	}
	return fixed + c.Length
}

// rowWidth returns the most bytes that a row of these columns takes. It fails beyond maxRowWidth.
func rowWidth(columns []sql.Values) (width int, err error) {
	for i := range columns {
		width += widthOf(columns[i].Column)
	}
	if width > maxRowWidth {
		return 0, &sql.Error{Code: sql.CodeInvalid, Text: fmt.Sprintf(
			"Invalid parameters: a row of the result may take %d bytes, and the limit is %d: select fewer or shorter columns", width, maxRowWidth)}
	}
	return max(width, 1), nil
}
