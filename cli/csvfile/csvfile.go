// Package csvfile implements tnode import and tnode export, which copy rows between one table and a
// CSV file. Import also reads line protocol. docs/guides/data/csv.md describes the file formats.
//
// Both commands are ordinary clients, so the rights and limits of the account apply. Each appends to one
// output file: the exported rows, or the rejected lines. A checkpoint records the length of that file
// together with the position in the input. After a crash, the command truncates the output to the
// checkpoint and continues from there. An import then repeats at most one batch, which is harmless,
// because a row replaces the row with the same timestamp.
//
// An import reads its files three times, with bounded memory:
//
//  1. to verify them, and to compute the checksum that identifies them (input.go);
//  2. to decide how they are written, to infer types, and to check them, before anything is changed (survey.go);
//  3. to store the lines (send.go).
//
// The second pass is repeated if it learns something that changes the meaning of earlier lines, to compare lines with
// the same time (conflicts.go), and to correct the summary if the host has rejected lines.
//
// This package makes no guess. Package detect makes them all, from the evidence that the second pass gives it.
// Package record splits the files, package cell converts their fields, and package workbook turns a sheet into CSV.
package csvfile

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// Job holds the arguments that Import and Export share.
type Job struct {
	Client    *client.Client
	Table     sql.TableName // must include the database; has no name for line protocol
	Path      string        // of the file to export
	Format    convert.Format
	Overwrite bool      // replace an existing output file
	Restart   bool      // discard the progress of an interrupted run
	Log       io.Writer // receives progress messages
}

// schema describes a table as the columns of a file.
type schema struct {
	columns []col.Column // for a super table: tbname, the columns and the tags
	key     int          // index of the row's timestamp in columns
	tags    int          // the number of tags
	super   bool
	created string // distinguishes the table from one of the same name in the past or in another cluster
}

// newSchema returns the schema of a super table, or of another table if there are no tags.
func newSchema(columns, tags []col.Column) schema {
	if len(tags) == 0 {
		return schema{columns: columns}
	}
	name := col.Column{Name: convert.Tbname, Type: col.TypeNChar}
	return schema{columns: slices.Concat([]col.Column{name}, columns, tags), key: 1, tags: len(tags), super: true}
}

// fetchSchema returns the schema of j.Table. It needs only READ or INSERT on the table.
func (j *Job) fetchSchema(ctx context.Context) (s schema, err error) {
	rows, err := j.Client.Stream(ctx, "DESCRIBE "+j.Table.String())
	if err != nil {
		return s, err
	}
	defer rows.Close()

	var columns, tags []col.Column
	for rows.Next() {
		switch c, isTag := parseColumn(rows.Row()); {
		case c.Type == col.TypeNull:
			return s, fmt.Errorf("column %q has an unknown type: upgrade tnode", c.Name)
		case c.Name == convert.Tbname:
			return s, fmt.Errorf("%s has a column or tag named tbname, which a file uses for table names: "+
				"rename it with ALTER TABLE", j.Table)
		case isTag:
			tags = append(tags, c)
		default:
			columns = append(columns, c)
		}
	}
	if err := rows.Err(); err != nil {
		return s, err
	}

	created, super, err := j.findTable(ctx)
	if !super {
		tags = nil // those of a child table are not part of its rows
	}
	s = newSchema(columns, tags)
	s.created = created
	return s, err
}

// parseColumn converts a row of DESCRIBE. The type is col.TypeNull if it is unknown.
func parseColumn(row []any) (c col.Column, isTag bool) {
	if len(row) < 4 {
		return c, false
	}
	c.Name = client.Text(row[0])
	c.Type = parseType(client.Text(row[1]))
	c.Length, _ = strconv.Atoi(client.Text(row[2])) // the column is an INT
	return c, row[3] == "TAG"
}

// parseType returns the type with a name, or col.TypeNull.
func parseType(name string) col.Type {
	for t := range col.TypeGeometry + 1 {
		if t.Valid() && t.String() == name {
			return t
		}
	}
	return col.TypeNull
}

var errNoTable = errors.New("not a stored table")

// findTable returns the creation time of j.Table, and whether it is a super table.
func (j *Job) findTable(ctx context.Context) (created string, super bool, err error) {
	for _, kind := range []string{"stable", "table"} {
		rows, err := j.Client.Query(ctx, fmt.Sprintf(
			"SELECT create_time FROM information_schema.ins_%ss WHERE db_name = %s AND %s_name = %s",
			kind, quoteText(j.Table.Database), kind, quoteText(j.Table.Name)))
		if err != nil {
			return "", false, err
		}
		if len(rows.Data) > 0 {
			return rows.Text(0, 0), kind == "stable", nil
		}
	}
	return "", false, fmt.Errorf("%s is %w", j.Table, errNoTable)
}

func quoteText(s string) string { return col.Value{Type: col.TypeVarchar, Text: s}.SQL() }

func quoteName(name string) string { return (&sql.Ref{Name: name}).String() }

// count returns 1 if condition holds, and otherwise 0.
func count(condition bool) int {
	if condition {
		return 1
	}
	return 0
}
