package csvfile

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/scan"
	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// summary describes the rows of a whole file, so it covers all runs of an import.
type summary struct {
	lines       int64
	first, last int64 // the range of their timestamps
	keys        keySorter

	local     bool    // some times had no offset
	truncated finding // times that were more precise than the database
	nullTexts finding // the word NULL without quotes, stored as a text
	omitted   finding // NULLs that were not sent
	garbled   finding // texts that do not fit the encoding
	trimmed   finding // tags without their outer spaces
	unguarded int64   // texts without the apostrophe that guarded them

	rejected    int64
	faults      faultCounts
	swapped     error     // the first ErrSwapped
	wrongZone   error     // the fault of the first row that disproves the zone
	orderProven bool      // a day is above 12
	shiftedLine scan.Line // the first with a time that TimeReader.rival would make another moment
	unsure      bool      // as in children

	// findDuplicates sets these fields.
	rows       int64
	duplicates finding // lines with the table, timestamp and signal of an earlier line
	retagged   finding // tables whose lines have different tags
	suspects   rowSet  // the rows that have two lines which are no copies of each other
}

// reset empties s. rejects is the argument of createTemp.
func (s *summary) reset(rejects string) {
	s.keys.close()
	keys := keySorter{rejects: rejects, runKeys: runKeys, pending: s.keys.pending[:0], sorted: s.keys.sorted}
	*s = summary{keys: keys, unsure: s.unsure}
}

// reject counts a row that is not stored.
func (s *summary) reject(r *row) {
	s.rejected++
	s.faults.add(r)
	if s.swapped == nil && errors.Is(r.fault, convert.ErrSwapped) {
		s.swapped = r.describeFault()
	}
	if s.wrongZone == nil && r.disprovesZone {
		s.wrongZone = r.describeFault()
	}
}

// finding counts the lines that have some property. It identifies a line by its Line.Order.
type finding struct {
	count int64
	line  int64 // the first of them
	other int64 // the line that it conflicts with, if any
}

func (f *finding) add(line, other int64) {
	if f.count == 0 || line < f.line {
		f.line, f.other = line, other
	}
	f.count++
}

// add counts a row that is stored.
func (s *summary) add(r *row) error {
	line := r.line.Order()
	if s.lines == 0 {
		s.first, s.last = r.time, r.time
	}
	s.lines++
	s.first = min(s.first, r.time)
	s.last = max(s.last, r.time)
	s.local = s.local || r.Local
	if r.Truncated {
		s.truncated.add(line, 0)
	}
	if r.NullText {
		s.nullTexts.add(line, 0)
	}
	if r.Garbled {
		s.garbled.add(line, 0)
	}
	if r.omittedNull {
		s.omitted.add(line, 0)
	}
	if r.Trimmed {
		s.trimmed.add(line, 0)
	}
	s.unguarded += int64(r.Unguarded)
	return s.keys.add(key{table: r.table, time: r.time, line: line, tags: r.tags, columns: r.signal, content: r.content})
}

// findDuplicates compares the keys of all rows. No rows may be added afterwards.
func (s *summary) findDuplicates() error {
	var previous key
	reported := false // the table of previous is among s.retagged
	err := s.keys.each(func(k key) {
		sameTable := previous.line > 0 && k.table == previous.table
		sameRow := sameTable && k.time == previous.time
		s.rows += int64(count(!sameRow))
		if sameRow && k.columns == previous.columns {
			s.duplicates.add(k.line, previous.line)
			if k.content != previous.content {
				s.suspects.add(k.table, k.time)
			}
		}

		if !sameTable {
			reported = false
		} else if k.tags != previous.tags && !reported {
			s.retagged.add(k.line, previous.line)
			reported = true
		}
		previous = k
	})
	if err != nil {
		return fmt.Errorf("count the lines with equal timestamps: %w", err)
	}
	return nil
}

// report returns the summary as text. Its count is that of distinct rows, not of lines. It must follow findDuplicates.
func (m *importer) report(verb string) string {
	s := &m.summary
	var b strings.Builder
	fmt.Fprintf(&b, "%s %s into %s", verb, screen.Count(s.rows, "row"), m.target())
	if s.lines > 0 {
		fmt.Fprintf(&b, ", from %s to %s", m.formatTime(s.first), m.formatTime(s.last))
	}
	b.WriteString(".\n")
	if s.local && m.Zone == nil && m.zone.Zone == nil {
		b.WriteString("Times without an offset are read as UTC. For another zone, use --timezone.\n")
	}
	if f := s.trimmed; f.count > 0 {
		fmt.Fprintf(&b, "Spaces around a tag or tbname are removed in %s, such as line %v. Quotes keep them.\n",
			screen.Count(f.count, "line"), m.in.line(f.line))
	}
	if s.unguarded > 0 {
		fmt.Fprintf(&b, "The apostrophe that guards against formulas is removed from %s. To keep it, use --raw-text.\n",
			screen.Count(s.unguarded, "cell"))
	}
	if f := s.duplicates; f.count > 0 && m.conflict == nil {
		effect := "Such lines are copies, or merge into one row."
		if m.KeepLast {
			effect = "The later line replaces the values of the earlier one."
		}
		fmt.Fprintf(&b, "Found %s with a duplicate timestamp, such as lines %v and %v. %s\n",
			screen.Count(f.count, "line"), m.in.line(f.other), m.in.line(f.line), effect)
	}
	for _, f := range m.in.files {
		if f.hasGrown != nil && f.hasGrown() {
			fmt.Fprintf(&b, "%s has grown during the import. For its new lines, import it again.\n", f.Name)
		}
	}

	if f := s.retagged; f.count > 0 {
		fmt.Fprintf(&b, "Warning: %s whose tags change, such as between lines %v and %v. A table keeps its first tags.\n",
			screen.Count(f.count, "table"), m.in.line(f.other), m.in.line(f.line))
	}
	if f := s.truncated; f.count > 0 {
		fmt.Fprintf(&b, "Warning: %s with a time that is truncated to the database's PRECISION '%s', such as line %v.\n",
			screen.Count(f.count, "line"), m.times.Precision, m.in.line(f.line))
	}
	if f := s.nullTexts; f.count > 0 {
		fmt.Fprintf(&b, "Warning: %s with the word NULL as a text, such as line %v. If it means no value, use --null NULL.\n",
			screen.Count(f.count, "line"), m.in.line(f.line))
	}
	if f := s.garbled; f.count > 0 {
		fmt.Fprintf(&b, "Warning: %s with invalid characters, such as line %v. To correct them, %s.\n",
			screen.Count(f.count, "line"), m.in.line(f.line), scan.EncodingAdvice)
	}
	if f := s.omitted; f.count > 0 && m.isWide {
		fmt.Fprintf(&b, "Warning: %s with empty fields, such as line %v. "+
			"With more than %d columns, an empty field keeps the value of an existing row or an earlier line. "+
			"To replace rows, DELETE them and import again.\n", screen.Count(f.count, "line"), m.in.line(f.line), sql.NarrowColumns)
	}
	if s.unsure {
		b.WriteString("Warning: new devices get tables of their own, and without READ, import cannot compare their tags with those of " +
			"the tables that you have named. If a device has such a table, add the column tbname.\n")
	}
	if m.Paths[0] == Stdin && m.in.files[0].endsMidLine { // as if the other end of the pipe had failed
		b.WriteString("Warning: standard input ends without a line break. Check that its last line is complete.\n")
	}
	return b.String()
}

func (m *importer) formatTime(ticks int64) string {
	return m.times.Precision.Time(ticks).In(m.times.Zone).Format(time.RFC3339Nano)
}
