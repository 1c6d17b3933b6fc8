package csvfile

import (
	"errors"
	"fmt"
	"strings"
	"time"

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
	firstFault  error
	swapped     error // the first errSwapped
	wrongZone   error // the fault of the first row that disproves the zone
	orderProven bool  // a day is above 12
	shiftedLine int64 // the first with a time that the cluster's zone would make another moment than UTC
	unsure      bool  // as in children

	// findConflicts sets these fields.
	duplicates finding // lines with the table and timestamp of an earlier line
	retagged   finding // tables whose lines have different tags
	colliding  finding // lines with the table, time and columns of a line that is no copy of them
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
	if r.fault != nil && s.firstFault == nil {
		s.firstFault = r.describeFault()
	}
	if s.swapped == nil && errors.Is(r.fault, errSwapped) {
		s.swapped = r.describeFault()
	}
	if s.wrongZone == nil && r.disprovesZone {
		s.wrongZone = r.describeFault()
	}
}

// finding counts the lines that have some property.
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
	if s.lines == 0 {
		s.first, s.last = r.time, r.time
	}
	s.lines++
	s.first = min(s.first, r.time)
	s.last = max(s.last, r.time)
	s.local = s.local || r.local
	if r.truncated {
		s.truncated.add(r.line, 0)
	}
	if r.nullText {
		s.nullTexts.add(r.line, 0)
	}
	if r.garbled {
		s.garbled.add(r.line, 0)
	}
	if r.omittedNull {
		s.omitted.add(r.line, 0)
	}
	if r.trimmed {
		s.trimmed.add(r.line, 0)
	}
	s.unguarded += int64(r.unguarded)
	return s.keys.add(key{table: r.table, time: r.time, line: r.line, tags: r.tags, columns: r.columns, content: r.content})
}

// findConflicts compares the keys of all rows. No rows may be added afterwards.
func (s *summary) findConflicts() error {
	var previous key
	reported := false     // the table of previous is among s.retagged
	collided := false     // previous is among s.colliding
	uncounted := int64(0) // the keys up to previous that are copies of it, unless collided
	err := s.keys.each(func(k key) {
		sameTable := previous.line > 0 && k.table == previous.table
		sameRow := sameTable && k.time == previous.time
		if sameRow {
			s.duplicates.add(max(k.line, previous.line), min(k.line, previous.line))
		}

		switch {
		case !sameRow || k.columns != previous.columns:
			collided, uncounted = false, 1
		case collided || k.content != previous.content:
			s.colliding.add(k.line, previous.line)
			s.colliding.count += uncounted
			collided, uncounted = true, 0
		default:
			uncounted++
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

// checkCollisions returns an error if most lines overwrite each other. It must follow findConflicts.
func (m *importer) checkCollisions() error {
	f := m.summary.colliding
	if 2*f.count <= m.summary.lines {
		return nil
	}
	return m.refuse(fmt.Errorf("%d of %d lines overwrite each other, such as lines %d and %d, because they have the same table and time: "+
		"check that tags identify each device (--create --tags), that the time is complete (--time-column), and the database's PRECISION; "+
		"import corrections as a file of their own", f.count, m.summary.lines, f.other, f.line))
}

// report returns the summary as text. Its count is that of distinct rows, not of lines. It must follow findConflicts.
func (m *importer) report(verb string) string {
	s := &m.summary
	var b strings.Builder
	fmt.Fprintf(&b, "%s %s into %s", verb, screen.Count(s.lines-s.duplicates.count, "row"), m.target())
	if s.lines > 0 {
		fmt.Fprintf(&b, ", from %s to %s", m.formatTime(s.first), m.formatTime(s.last))
	}
	b.WriteString(".\n")
	if s.local && m.Zone == nil {
		b.WriteString("Times without an offset are read as UTC. For another zone, use --timezone.\n")
	}
	if f := s.trimmed; f.count > 0 {
		fmt.Fprintf(&b, "Spaces around a tag or tbname are removed in %s, such as line %d. Quotes keep them.\n",
			screen.Count(f.count, "line"), f.line)
	}
	if s.unguarded > 0 {
		fmt.Fprintf(&b, "The apostrophe that guards against formulas is removed from %s. To keep it, use --raw-text.\n",
			screen.Count(s.unguarded, "cell"))
	}

	if f := s.duplicates; f.count > 0 {
		fmt.Fprintf(&b, "Warning: %s with a duplicate timestamp, such as lines %d and %d. %s\n",
			screen.Count(f.count, "line"), f.other, f.line, m.codec.duplicateAdvice())
	}
	if f := s.retagged; f.count > 0 {
		fmt.Fprintf(&b, "Warning: %s whose tags change, such as between lines %d and %d. A table keeps its first tags.\n",
			screen.Count(f.count, "table"), f.other, f.line)
	}
	if f := s.truncated; f.count > 0 {
		fmt.Fprintf(&b, "Warning: %s with a time that is truncated to the database's PRECISION '%s', such as line %d.\n",
			screen.Count(f.count, "line"), m.times.precision, f.line)
	}
	if f := s.nullTexts; f.count > 0 {
		fmt.Fprintf(&b, "Warning: %s with the word NULL as a text, such as line %d. If it means no value, use --null NULL.\n",
			screen.Count(f.count, "line"), f.line)
	}
	if f := s.garbled; f.count > 0 {
		fmt.Fprintf(&b, "Warning: %s with invalid characters, such as line %d. To correct them, %s.\n",
			screen.Count(f.count, "line"), f.line, encodingAdvice)
	}
	if f := s.omitted; f.count > 0 {
		fmt.Fprintf(&b, "Warning: %s with empty fields, such as line %d. "+
			"With more than %d columns, an empty field keeps the value of an existing row or an earlier line. "+
			"To replace rows, DELETE them and import again.\n", screen.Count(f.count, "line"), f.line, sql.NarrowColumns)
	}
	if s.unsure {
		b.WriteString("Warning: new devices get tables of their own, and without READ, import cannot compare their tags with those of " +
			"the tables that you have named. If a device has such a table, add the column tbname.\n")
	}
	if m.Path == Stdin && m.in.endsMidLine { // as if the other end of the pipe had failed
		b.WriteString("Warning: standard input ends without a line break. Check that its last line is complete.\n")
	}
	return b.String()
}

func (m *importer) formatTime(ticks int64) string {
	return m.times.precision.Time(ticks).In(m.times.zone).Format(time.RFC3339Nano)
}
