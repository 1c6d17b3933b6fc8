package workbook

import (
	"bytes"
	"context"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/xuri/excelize/v2"
)

// This file reads what the library's stream of a sheet omits: the types of the cells, and the merged ranges. That stream
// also ends silently at invalid XML. The library's other functions have all this, but need ten times the memory.

// A shape describes the cells of a sheet.
type shape struct {
	kinds  [][]kind         // by row and column, from 0; a missing cell is a text
	merges map[int][]*merge // by their first row, from 1
	open   []*merge         // those that cellsOf has entered
}

// A merge is a range of several rows. Only its first cell has a value.
type merge struct {
	column, lastRow int // from 1
	cell
}

// sheetXML returns the part of the workbook that holds a sheet.
func (b *Book) sheetXML(sheet string) ([]byte, error) {
	var list struct {
		Relationship []struct {
			ID     string `xml:"Id,attr"`
			Target string `xml:",attr"`
		}
	}
	part := func(name string) []byte {
		stored, _ := b.file.Pkg.Load(name)
		content, _ := stored.([]byte)
		return content
	}
	if err := xml.Unmarshal(part("xl/_rels/workbook.xml.rels"), &list); err != nil {
		return nil, fmt.Errorf("%w (%w)", errFormat, err)
	}

	for _, s := range b.file.WorkBook.Sheets.Sheet {
		for _, r := range list.Relationship {
			if s.Name == sheet && s.ID == r.ID {
				return part(path.Join("xl", strings.TrimPrefix(r.Target, "/xl/"))), nil
			}
		}
	}
	return nil, errFormat
}

func attribute(e xml.StartElement, name string) string {
	if i := slices.IndexFunc(e.Attr, func(a xml.Attr) bool { return a.Name.Local == name }); i >= 0 {
		return e.Attr[i].Value
	}
	return ""
}

var errDamaged = errors.New("the sheet is damaged: open the workbook in a spreadsheet, and save it again")

// readShape checks a sheet, and returns its shape.
func (b *Book) readShape(ctx context.Context, sheet string) (*shape, error) {
	content, err := b.sheetXML(sheet)
	if err != nil {
		return nil, err
	}

	s := &shape{merges: map[int][]*merge{}}
	width := 0
	for d := xml.NewDecoder(bytes.NewReader(content)); ctx.Err() == nil; {
		token, err := d.Token()
		if errors.Is(err, io.EOF) {
			return s, nil
		}
		switch e, _ := token.(xml.StartElement); {
		case err != nil:
			return nil, fmt.Errorf("%w (%w)", errDamaged, err)
		case e.Name.Local == "row":
			err = s.addRow(attribute(e, "r"))
		case e.Name.Local == "c" && len(s.kinds) > 0:
			err = b.addCell(s, d, e)
			width = max(width, len(s.kinds[len(s.kinds)-1]))
		case e.Name.Local == "mergeCell":
			s.addMerge(attribute(e, "ref"))
		}
		if err != nil {
			return nil, err
		}
		if width*len(s.kinds) > MaxBytes {
			return nil, fmt.Errorf("its cells span %d rows and %d columns: delete those outside the table", len(s.kinds), width)
		}
	}
	return nil, ctx.Err()
}

// addRow starts the row with a number, or the next one if that is empty.
func (s *shape) addRow(number string) error {
	row, err := strconv.Atoi(number)
	if number == "" {
		row, err = len(s.kinds)+1, nil
	}
	if err != nil || row <= len(s.kinds) || row > excelize.TotalRows {
		return errDamaged
	}
	s.kinds = append(s.kinds, make([][]kind, row-len(s.kinds))...)
	return nil
}

// addCell consumes the cell that begins with start, and adds it to the last row of s.
func (b *Book) addCell(s *shape, d *xml.Decoder, start xml.StartElement) (err error) {
	var content struct {
		Formula *struct{} `xml:"f"`
		Value   string    `xml:"v"`
	}
	row := &s.kinds[len(s.kinds)-1]
	name, column := attribute(start, "r"), len(*row)+1
	if name != "" {
		column, _, err = excelize.CellNameToCoordinates(name)
	}
	if err != nil || column <= len(*row) || d.DecodeElement(&content, &start) != nil {
		return errDamaged
	}

	k := text
	switch typ := attribute(start, "t"); {
	case content.Formula != nil && content.Value == "" && typ != "str":
		return fmt.Errorf("the formula in the cell %.16s has no saved result: open the workbook in a spreadsheet, and save it again", name)
	case typ == "s" && !b.hasString(content.Value):
		return errDamaged
	case typ == "b":
		k = boolean
	case (typ == "n" || typ == "") && content.Value != "":
		k = b.kindOfStyle(attribute(start, "s"))
	}
	if k != text || content.Value != "" {
		*row = append(append(*row, make([]kind, column-1-len(*row))...), k)
	}
	return nil
}

// hasString reports whether index names a shared text. The library reads an invalid one as an empty cell.
func (b *Book) hasString(index string) bool {
	n, err := strconv.Atoi(strings.TrimSpace(index))
	return index == "" || err == nil && n >= 0 && (b.file.SharedStrings == nil || n < len(b.file.SharedStrings.SI))
}

// addMerge adds a range such as B2:B9. It ignores one that is invalid, or has one row.
func (s *shape) addMerge(ref string) {
	from, to, _ := strings.Cut(ref, ":")
	column, first, fromErr := excelize.CellNameToCoordinates(from)
	_, last, toErr := excelize.CellNameToCoordinates(to)
	if fromErr == nil && toErr == nil && last > first {
		s.merges[first] = append(s.merges[first], &merge{column: column, lastRow: last})
	}
}

// cellsOf returns the cells of a row with the given values. It must be called for each row in turn, from 1.
//
// A merged name or date applies to all its rows. A merged number is a total, which must count only once.
func (s *shape) cellsOf(row int, values []string) []cell {
	cells := make([]cell, len(values))
	for i, value := range values {
		cells[i].value = value
		if row <= len(s.kinds) && i < len(s.kinds[row-1]) {
			cells[i].kind = s.kinds[row-1][i]
		}
	}

	// The rows of a header have only texts, and a merged title must not become a second header.
	isData := slices.ContainsFunc(cells, func(c cell) bool { return c.kind != text })
	s.open = slices.DeleteFunc(s.open, func(m *merge) bool { return m.lastRow < row })
	for _, m := range s.open {
		if isData && m.column <= len(cells) && cells[m.column-1].value == "" {
			cells[m.column-1] = m.cell
		} else if isData && m.column > len(cells) {
			cells = append(append(cells, make([]cell, m.column-1-len(cells))...), m.cell)
		}
	}
	for _, m := range s.merges[row] {
		if m.column <= len(cells) && cells[m.column-1].kind != number {
			m.cell = cells[m.column-1]
			s.open = append(s.open, m)
		}
	}
	return cells
}
