package csvfile

import (
	"cmp"
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/csvformat"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// exportCommitBytes is the amount of output between two checkpoints.
const exportCommitBytes = 4 << 20

// Export writes the rows with timestamps in [from, to) to j.Path, ordered by table and time. A zero
// time means no bound. The file appears only when it is complete.
func Export(ctx context.Context, j Job, from, to time.Time) error {
	s, err := j.fetchSchema(ctx)
	if err != nil {
		return err
	}
	e := newExporter(j, s, from, to)
	var columns []string
	for _, c := range s.columns {
		columns = append(columns, sql.Declare(c))
	}
	e.out, err = j.openOutput(j.Path, identity{
		Arguments: fmt.Sprintf("export %s, %s, time range %v", j.Table, j.Format, e.conditions),
		Table:     fmt.Sprint(s.created, columns),
	})
	if err != nil {
		return err
	}
	defer e.out.close()
	if err := e.run(ctx); err != nil {
		return fmt.Errorf("the export is incomplete; the same command resumes it: %w", err)
	}
	fmt.Fprintf(j.Log, "Exported %s to %s.\n", screen.Count(e.out.Rows, "row"), j.Path)
	fmt.Fprint(j.Log, csvformat.GuardNote(e.out.Guarded))
	screen.WarnIfStale(j.Log, e.out.CompleteUntil)
	return nil
}

// exporter is the state of one call of Export.
type exporter struct {
	Job
	schema
	out        *output
	items      []string         // of the SELECT
	cells      [][2]int         // for each column, the indexes in a row of the first and the last of its exportItems
	width      int              // of a row
	hasStar    bool             // the items begin with all columns, in their order
	conditions []string         // the time range
	csv        csvformat.Writer // its Bytes become out.pending

	// The last cell of each VARCHAR column, and its decoded text. A tag repeats in all rows of its table.
	lastHex, lastText []string
}

func newExporter(j Job, s schema, from, to time.Time) *exporter {
	e := &exporter{Job: j, schema: s, csv: csvformat.Writer{Format: csvformat.Format(j.Format)}}
	e.lastHex, e.lastText = make([]string, len(s.columns)), make([]string, len(s.columns))

	named := 0
	for _, c := range s.columns {
		named += len(exportItems(c))
	}
	if named-1 > sql.NarrowColumns { // the key needs one item. A select list cannot name more, but * may yield them
		e.hasStar, e.width = true, len(s.columns)
		e.items = []string{"*"}
		if s.super {
			e.items = []string{convert.Tbname, "*"}
		}
	}

	for i, c := range s.columns {
		items := exportItems(c)
		if i == s.key {
			items = items[:1] // the timestamp of a row always has a year of four digits
		}
		first := e.addItem(items[0], i)
		e.cells = append(e.cells, [2]int{first, first})
		if len(items) > 1 {
			e.cells[i][1] = e.addItem(items[1], i)
		}
	}

	if !from.IsZero() {
		e.conditions = append(e.conditions, e.keyName()+" >= "+quoteText(from.UTC().Format(time.RFC3339Nano)))
	}
	if !to.IsZero() {
		e.conditions = append(e.conditions, e.keyName()+" < "+quoteText(to.UTC().Format(time.RFC3339Nano)))
	}
	return e
}

// exportItems returns the one or two expressions from which appendCell computes the value of c. A
// plain column is not always enough, because results are sent as JSON.
func exportItems(c col.Column) []string {
	switch name := quoteName(c.Name); c.Type {
	case col.TypeVarchar: // may be invalid UTF-8; the extra character shows a value that was stored after the column was widened
		chars := c.Length + 1
		length := min(utf8.UTFMax*chars, convert.MaxVarcharBytes)
		return []string{fmt.Sprintf("CAST(SUBSTR(%s, 1, %d) AS VARBINARY(%d))", name, chars, length)}
	case col.TypeTimestamp: // may be outside the years of RFC 3339
		return []string{name, fmt.Sprintf("CAST(%s AS BIGINT)", name)}
	case col.TypeJSON: // decoding loses the order of keys, and confuses null with NULL
		return []string{name, fmt.Sprintf("CAST(%s AS VARCHAR(%d))", name, c.Length)}
	default:
		return []string{name}
	}
}

// addItem selects an expression of a column, and returns its index in a row.
func (e *exporter) addItem(item string, column int) int {
	if e.hasStar && item == quoteName(e.columns[column].Name) {
		return column
	}
	e.items = append(e.items, item)
	e.width++
	return e.width - 1
}

// checkColumns returns an error if * has not yielded the columns of the header.
func (e *exporter) checkColumns(got []client.Column) error {
	if !e.hasStar {
		return nil
	}
	sameName := func(a client.Column, b col.Column) bool { return a.Name == b.Name }
	if len(got) != e.width || !slices.EqualFunc(got[:len(e.columns)], e.columns, sameName) {
		return fmt.Errorf("%s was altered: use --restart", e.Table)
	}
	return nil
}

func (e *exporter) keyName() string { return quoteName(e.columns[e.key].Name) }

// run queries the remaining rows until one result is complete.
func (e *exporter) run(ctx context.Context) (err error) {
	if e.out.OutputBytes == 0 {
		for _, c := range e.columns {
			e.csv.Text(c.Name)
		}
		e.endRecord()
	}
	if e.out.Began.IsZero() {
		if e.out.Began, err = e.fetchNow(ctx); err != nil {
			return err
		}
	}

	for !e.out.Done {
		rows, err := e.Client.Stream(ctx, e.query()) // retries until it has the first row
		if err != nil {
			return err
		}
		e.out.noteResult(rows.CompleteUntil())

		before := e.out.Rows
		if err := e.copyRows(rows); err != nil {
			return err
		}
		if err = rows.Err(); err == nil {
			break
		}
		if refused, ok := errors.AsType[*client.Error](err); ok && !refused.Temporary() || e.out.Rows == before {
			return err
		}
		if err := cmp.Or(e.commit(), ctx.Err()); err != nil {
			return err
		}
	}
	return e.out.finish()
}

// query returns the SELECT for the rows after the last one written. Its order needs no sort.
func (e *exporter) query() string {
	order, after := e.keyName(), e.keyName()+" > "+quoteText(e.out.LastTime)
	if e.super {
		order = "tbname, " + order
		after = fmt.Sprintf("tbname >= %[1]s AND (tbname > %[1]s OR %s)", quoteText(e.out.LastTable), after)
	}
	conditions := e.conditions
	if e.out.Rows > 0 {
		conditions = append([]string{after}, conditions...)
	}
	q := "SELECT " + strings.Join(e.items, ", ") + " FROM " + e.Table.String()
	if len(conditions) > 0 {
		q += " WHERE " + strings.Join(conditions, " AND ")
	}
	return q + " ORDER BY " + order
}

// copyRows writes rows to the output and closes them. The caller must check rows.Err.
func (e *exporter) copyRows(rows *client.Stream) error {
	defer rows.Close()
	if err := e.checkColumns(rows.Columns()); err != nil {
		return err
	}
	for rows.Next() {
		if err := e.appendRow(rows.Row()); err != nil {
			return err
		}
		if len(e.out.pending) >= exportCommitBytes {
			if err := e.commit(); err != nil {
				return err
			}
		}
	}
	return nil
}

func (e *exporter) commit() error {
	e.out.progress("%d rows", e.out.Rows)
	return e.out.commit()
}

func (e *exporter) appendRow(cells []any) (err error) {
	if len(cells) != e.width {
		return fmt.Errorf("the host sent a row of %d values, expected %d", len(cells), e.width)
	}
	e.csv.Bytes = e.out.pending
	for i, at := range e.cells {
		if err := e.appendCell(i, cells[at[0]], cells[at[1]]); err != nil {
			return err
		}
	}
	e.endRecord()

	e.out.Rows++
	e.out.LastTime = client.Text(cells[e.cells[e.key][0]])
	if e.super {
		e.out.LastTable = client.Text(cells[0])
	}
	return nil
}

// endRecord passes a complete record to the output.
func (e *exporter) endRecord() {
	e.csv.EndRecord()
	e.out.pending = e.csv.Bytes
	e.out.Guarded += e.csv.Guarded
	e.csv.Guarded = 0
}

// appendCell writes the value of a column without loss. first and last are the results of its exportItems.
func (e *exporter) appendCell(column int, first, last any) error {
	text := client.Text(last)
	firstText, isString := first.(string)
	_, isNumber := first.(json.Number)
	switch t := e.columns[column].Type; {
	case last == nil:
		e.csv.Null()
	case t == col.TypeVarchar:
		return e.appendVarchar(column, text)
	case t == col.TypeJSON && (isString || isNumber): // CAST converts these
		b, err := json.Marshal(first)
		e.csv.Text(string(b))
		return err
	case t == col.TypeTimestamp && strings.IndexByte(firstText, '-') == len("2006"):
		e.csv.Value(csvformat.Time, firstText)
	case t.Binary():
		e.csv.Value(csvformat.Binary, text)
	case t == col.TypeNChar, t == col.TypeJSON:
		e.csv.Text(text)
	default:
		e.csv.Number(text)
	}
	return nil
}

// appendVarchar writes a text that arrives in hexadecimal.
func (e *exporter) appendVarchar(column int, encoded string) error {
	if encoded != e.lastHex[column] {
		if c := &e.columns[column]; hex.DecodedLen(len(encoded)) > c.Length {
			return fmt.Errorf("column %q was widened: use --restart", c.Name)
		}
		text, err := hex.DecodeString(encoded)
		if err != nil {
			return err
		}
		e.lastHex[column], e.lastText[column] = encoded, string(text)
	}
	e.csv.Text(e.lastText[column])
	return nil
}
