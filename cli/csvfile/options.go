package csvfile

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Syntax is the kind of file to import.
type Syntax string

// The values of --format.
const (
	CSV          Syntax = "csv"
	Taos         Syntax = "taos" // the CSV that TDengine's shell writes
	LineProtocol Syntax = "lp"
)

// Options holds the arguments of Import that Export lacks. Columns are named as in the header.
type Options struct {
	Syntax      Syntax
	Encoding    string         // of a file without a byte order mark; empty means UTF-8
	Zone        *time.Location // of times without an offset; nil means UTC, if the cluster agrees
	TimeFormat  string         // s, ms, us, ns, or a pattern in the syntax of strptime
	TimeColumns []string       // joined by spaces, their values are the time of a row
	SkipColumns []string
	Nulls       []string // values that mean NULL
	Header      string   // the header of a file that has none
	SkipLines   int      // at the start of the file
	True, False []string // words that mean these values
	Set         []string // NAME=VALUE: columns that the file lacks
	ColumnsAs   string   // the tag for the names of the columns, each of which gives a row

	// These flags were given, even if their values are zero. They are then not detected.
	SkipLinesGiven, DecimalGiven bool

	AllowUnlikelyTimes bool // accept a number that another TimeFormat would make a more likely time

	Create bool     // create the table, or add the columns that it lacks
	Tags   []string // the tags of the table to create
	DryRun bool     // describe the import instead of running it

	Rejects string // the path of the rejected lines
}

// Check returns an error if o is invalid.
func (o Options) Check() error {
	hasPattern := timeReader{format: o.TimeFormat}.hasPattern()
	lists := slices.Concat(o.TimeColumns, o.SkipColumns, o.Nulls, o.True, o.False, o.Set)
	namesColumns := len(lists) > 0 || o.Header != "" || o.ColumnsAs != ""
	switch {
	case !slices.Contains([]Syntax{CSV, Taos, LineProtocol}, o.Syntax):
		return errors.New("--format must be csv, taos or lp")
	case o.SkipLines < 0:
		return errors.New("--skip-lines must not be negative")
	case len(o.Tags) > 0 && !o.Create:
		return errors.New("--tags needs --create; an existing super table already has its tags")
	case slices.ContainsFunc(o.Set, func(s string) bool { return strings.Index(s, "=") < 1 }):
		return errors.New("--set needs a column and a value, as in --set tag=FT01")
	case slices.ContainsFunc(o.True, func(s string) bool { return containsFold(o.False, s) }):
		return errors.New("--true and --false name the same word")
	case o.Syntax != LineProtocol:
	case namesColumns || o.Create:
		return errors.New("line protocol names its own tables and columns: " +
			"omit --columns-as, --create, --false, --header, --null, --set, --skip-columns, --time-column and --true")
	case hasPattern:
		return errors.New("for line protocol, --time-format must be s, ms, us or ns")
	}
	if hasPattern {
		if err := checkPattern(o.TimeFormat); err != nil {
			return fmt.Errorf("--time-format: %w", err)
		}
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
	add(o.Syntax != CSV, "format", o.Syntax)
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
	return text
}
