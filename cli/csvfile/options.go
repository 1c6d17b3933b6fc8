package csvfile

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/detect"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/scan"
	"github.com/tarbitrator/tarbitrator/cli/split"
)

// Options holds the arguments of Import that Export lacks. Columns are named as in the header.
type Options struct {
	Paths  []string // of the files; Stdin must be the only one
	Sheets []string // of each workbook; empty means its only one
	detect.Flags

	Encoding     string         // of a file without a byte order mark; empty means UTF-8
	Zone         *time.Location // of times without an offset; nil means that of the header, or UTC if the cluster agrees
	TimeFormat   string         // s, ms, us, ns, or a pattern in the syntax of strptime
	Nulls        []string       // values that mean NULL
	True, False  []string       // words that mean these values
	DecimalGiven bool           // the decimal separator is not detected, even if it is a point

	Set       []string       // NAME=VALUE: columns that the file lacks
	ColumnsAs string         // the tag for the names of the columns, each of which gives a row
	Split     *split.Pattern // nil unless the names of signals become tags and columns

	KeepLast           bool // a line may replace the values of an earlier one
	AllowUnlikelyTimes bool // accept a number that another TimeFormat would make a more likely time

	Create    bool     // create the table, or add the columns that it lacks
	Tags      []string // the tags of the table to create
	TagsGiven bool     // the file has one device if Tags is empty
	Text      []string // the new columns that hold texts, whatever their values
	DryRun    bool     // describe the import instead of running it

	Rejects string // the path of the rejected lines
}

// Check returns an error if o is invalid.
func (o Options) Check() error {
	hasPattern := convert.TimeReader{Format: o.TimeFormat}.HasPattern()
	lists := slices.Concat(o.TimeColumns, o.SkipColumns, o.Nulls, o.True, o.False, o.Set, o.Text, o.Sheets)
	namesColumns := len(lists) > 0 || o.Header != "" || o.ColumnsAs != "" || o.Split != nil
	switch {
	case len(o.Paths) > 1 && slices.Contains(o.Paths, Stdin):
		return errors.New("standard input must be the only file")
	case !slices.Contains([]scan.Syntax{scan.CSV, scan.Taos, scan.LineProtocol}, o.Syntax):
		return errors.New("--format must be csv, taos or lp")
	case o.SkipLines < 0:
		return errors.New("--skip-lines must not be negative")
	case len(o.Tags) > 0 && !o.Create:
		return errors.New("--tags needs --create; an existing super table already has its tags")
	case slices.ContainsFunc(o.Set, func(s string) bool { return strings.Index(s, "=") < 1 }):
		return errors.New("--set needs a column and a value, as in --set tag=FT01")
	case slices.ContainsFunc(o.True, func(s string) bool { return convert.ContainsFold(o.False, s) }):
		return errors.New("--true and --false name the same word")
	case o.Syntax != scan.LineProtocol:
	case namesColumns || o.Create:
		return errors.New("line protocol names its own tables and columns: " +
			"omit --columns-as, --create, --false, --header, --null, --set, --sheet, --skip-columns, " +
			"--split, --text, --time-column and --true")
	case hasPattern:
		return errors.New("for line protocol, --time-format must be s, ms, us or ns")
	}
	if err := convert.CheckFormat(o.TimeFormat); err != nil {
		return fmt.Errorf("--time-format: %w", err)
	}
	_, err := findEncoding(o.Encoding)
	return err
}

// describe returns the options that must be unchanged for an import to resume. It omits those that are
// not set, so that a new option does not invalidate earlier checkpoints.
func (o Options) describe() string {
	text := fmt.Sprintf("time zone %s", cmp.Or(o.Zone, time.UTC))
	add := func(isSet bool, name string, value any) {
		if isSet {
			text += fmt.Sprintf(", %s %q", name, value)
		}
	}
	add(o.Syntax != scan.CSV, "format", o.Syntax)
	add(o.TimeFormat != "", "time format", o.TimeFormat)
	add(o.AllowUnlikelyTimes, "unlikely times", "allowed")
	add(len(o.TimeColumns) > 0, "time columns", o.TimeColumns)
	add(len(o.SkipColumns) > 0, "skipped columns", o.SkipColumns)
	add(len(o.Nulls) > 0, "null", o.Nulls)
	add(o.Header != "", "header", o.Header)
	add(o.SkipLines > 0, "skipped lines", fmt.Sprint(o.SkipLines))
	add(len(o.True) > 0, "true", o.True)
	add(len(o.False) > 0, "false", o.False)
	add(len(o.Set) > 0, "set", o.Set)
	add(o.ColumnsAs != "", "columns as", o.ColumnsAs)
	add(o.Split != nil, "split", o.Split)
	add(len(o.Text) > 0, "text", o.Text)
	add(o.KeepLast, "duplicates", "keep last")
	return text
}
