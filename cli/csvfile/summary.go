package csvfile

import (
	"fmt"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// summary describes the lines that an import has stored, in all its runs.
type summary struct {
	lines       int64
	first, last int64 // the range of their timestamps
	keys        keySorter

	local     bool    // some times had no offset
	truncated finding // times that were more precise than the database
	nullTexts finding // the word NULL without quotes, stored as a text
	omitted   finding // NULLs that were not sent
	garbled   finding // texts that do not fit the encoding

	colliding int64 // lines with the table, time and columns of another; set by conflicts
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
	return s.keys.add(key{table: xxhash.Sum64String(r.table), time: r.time, line: r.line, tags: r.tags, columns: r.columns})
}

// conflicts finds the lines with the table and timestamp of an earlier line, and the tables whose lines
// have different tags.
func (s *summary) conflicts() (duplicates, tags finding, err error) {
	var previous key
	reported := false // the table of previous is among tags
	collided := false // previous is among s.colliding
	err = s.keys.each(func(k key) {
		sameTable := previous.line > 0 && k.table == previous.table
		sameRow := sameTable && k.time == previous.time
		if sameRow {
			duplicates.add(max(k.line, previous.line), min(k.line, previous.line))
		}
		collides := sameRow && k.columns == previous.columns
		if collides && collided {
			s.colliding++
		} else if collides {
			s.colliding += 2
		}
		collided = collides
		if !sameTable {
			reported = false
		} else if k.tags != previous.tags && !reported {
			tags.add(k.line, previous.line)
			reported = true
		}
		previous = k
	})
	return duplicates, tags, err
}

// checkCollisions returns an error if most lines overwrite each other. It must follow conflicts.
func (s *summary) checkCollisions() error {
	if 2*s.colliding <= s.lines {
		return nil
	}
	return fmt.Errorf("%d of %d lines overwrite each other, because they have the same table and time: "+
		"check that tags identify each device (--create --tags), "+
		"that the time is complete (--time-column), and the database's PRECISION", s.colliding, s.lines)
}

// report returns the summary as text. Its count is that of distinct rows, not of lines.
func (m *importer) report(verb string) (string, error) {
	s := &m.summary
	duplicates, tags, err := s.conflicts()
	if err != nil {
		return "", fmt.Errorf("count the lines with equal timestamps: %w", err)
	}

	var b strings.Builder
	fmt.Fprintf(&b, "%s %s into %s", verb, screen.Count(s.lines-duplicates.count, "row"), m.target())
	if s.lines > 0 {
		fmt.Fprintf(&b, ", from %s to %s", m.formatTime(s.first), m.formatTime(s.last))
	}
	b.WriteString(".\n")
	if s.local && m.Zone == nil {
		b.WriteString("Times without an offset are read as UTC. For another zone, use --timezone.\n")
	}

	if f := duplicates; f.count > 0 {
		fmt.Fprintf(&b, "Warning: %s with a duplicate timestamp, such as lines %d and %d. %s\n",
			screen.Count(f.count, "line"), f.other, f.line, m.codec.duplicateAdvice())
	}
	if f := tags; f.count > 0 {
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
	if m.Path == Stdin && m.in.endsMidLine { // as if the other end of the pipe had failed
		b.WriteString("Warning: standard input ends without a line break. Check that its last line is complete.\n")
	}
	return b.String(), nil
}

func (m *importer) formatTime(ticks int64) string {
	return m.times.precision.Time(ticks).In(m.times.zone).Format(time.RFC3339Nano)
}
