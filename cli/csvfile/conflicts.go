package csvfile

import (
	"context"
	"encoding/binary"
	"fmt"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/detect"
	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file enforces that no value of an import replaces another: two lines must not give one cell different values.
// The survey finds the rows that have several lines. Only if those lines are no copies, a further pass compares their cells.

// rowSet is a Bloom filter of rows. It is nil while it is empty.
type rowSet []uint64

const rowSetWords = 1 << 18

func (rowSet) place(table uint64, time int64) (word, bit uint64) {
	const goldenRatio = 0x9e3779b97f4a7c15
	hash := (table + uint64(time)) * goldenRatio
	return hash >> 46 % rowSetWords, 1 << (hash >> 40 % 64)
}

func (s *rowSet) add(table uint64, time int64) {
	if *s == nil {
		*s = make(rowSet, rowSetWords)
	}
	word, bit := s.place(table, time)
	(*s)[word] |= bit
}

// mayHave reports false only if the row was not added. s must not be empty.
func (s rowSet) mayHave(table uint64, time int64) bool {
	word, bit := s.place(table, time)
	return s[word]&bit != 0
}

// comparison collects the cells of some rows.
type comparison struct {
	rows  rowSet
	keys  keySorter
	names map[uint64]string // of the columns, by their hashes
}

// wants reports whether the codec must add the cells of r. c may be nil.
func (c *comparison) wants(r *row) bool {
	return c != nil && r.fault == nil && c.rows.mayHave(r.table, r.time)
}

// nullCell is the value of an empty field, if that would overwrite a value.
const nullCell = 0

// hashCell returns the value of a cell that is not NULL. It has either bits or a text.
func hashCell(bits uint64, text string) uint64 {
	var b [8]byte
	binary.LittleEndian.PutUint64(b[:], bits)
	return (xxhash.Sum64(b[:]) ^ xxhash.Sum64String(text)) | 1
}

func (c *comparison) add(r *row, column string, value uint64) error {
	hash := xxhash.Sum64String(column)
	if _, known := c.names[hash]; !known && len(c.names) < sql.MaxColumns {
		c.names[hash] = strings.Clone(column)
	}
	return c.keys.add(key{table: r.table, time: r.time, line: r.line.Order(), columns: hash, content: value})
}

// compareCells sets m.conflict and m.merges. It must follow summary.findDuplicates, and needs the types of all columns.
func (m *importer) compareCells(ctx context.Context) error {
	if m.KeepLast || m.summary.suspects == nil {
		return nil
	}
	c := &comparison{rows: m.summary.suspects, keys: keySorter{rejects: m.Rejects, runKeys: runKeys}, names: map[uint64]string{}}
	defer c.keys.close()
	m.comparison = c
	err := m.eachRow(ctx, allLines, func(*row) error { return nil })
	m.comparison = nil
	if err != nil {
		return err
	}

	var conflicts finding
	var kept, example key // kept has the value of the current cell so far
	err = c.keys.each(func(k key) {
		sameCell := kept.line > 0 && k.table == kept.table && k.time == kept.time && k.columns == kept.columns
		switch {
		case !sameCell, kept.content == nullCell:
			kept = k
		case k.content == nullCell:
			m.merges = true
		case k.content != kept.content:
			conflicts.add(k.line, kept.line)
			if conflicts.line == k.line {
				example = k
			}
		}
	})
	if err != nil {
		return fmt.Errorf("compare the lines with equal timestamps: %w", err)
	}
	if conflicts.count > 0 {
		m.conflict = m.refuse(m.describeConflict(conflicts, c.names[example.columns], example.time))
	}
	return nil
}

// describeConflict returns the question for the conflicts, the first of which is in a column at a time.
func (m *importer) describeConflict(conflicts finding, column string, time int64) error {
	first, second := m.in.line(conflicts.other), m.in.line(conflicts.line)
	var advice string
	switch separator := m.codec.separator(); {
	case separator != "":
		advice = "if the column " + separator + " names a device, import into a new table with --create --tags " + separator
	case m.summary.truncated.count > 0:
		advice = fmt.Sprintf("the times are finer than the database's PRECISION '%s', so use a database with a finer one", m.db.precision)
	case first.File != second.File:
		advice = detect.FileAdvice
	default:
		advice = "check that tags identify each device (--create --tags) and that the time is complete (--time-column, --timezone), " +
			"and delete any line of totals"
	}
	return fmt.Errorf("lines %v and %v give %.80s different values at %s, and %s would be lost: %s; "+
		"if later lines correct earlier ones, use --keep-last",
		first, second, screen.Printable(column), m.formatTime(time), screen.Count(conflicts.count, "value"), advice)
}
