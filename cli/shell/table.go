package shell

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"unicode/utf8"

	"github.com/jedib0t/go-pretty/v6/text"
	"golang.org/x/term"

	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/client"
)

// This file prints a query result as its rows arrive. It buffers only the first sampleRows rows, so
// the result can be of any size.

// rows iterates over a query result.
type rows interface {
	Columns() []client.Column
	Next() bool
	Row() []any
}

// sampleRows is the number of rows that determine the initial column widths. A wider cell in a later
// row is not truncated; it widens its column from that row on.
const sampleRows = 1000

// Table streams rows to out and returns their number. It prints a table, or one field per line if
// the table is wider than the terminal.
func Table(out io.Writer, from rows) (count int) {
	count, _ = writeTable(out, from, false) // a failure means that the reader is gone
	return count
}

// writeTable is like Table, but can force one field per line, and returns any write error.
func writeTable(out io.Writer, from rows, vertical bool) (count int, err error) {
	t := &table{out: bufio.NewWriterSize(out, 64<<10), columns: from.Columns()}
	defer func() { err = t.out.Flush() }()
	var first [][]string
	for !vertical && len(first) < sampleRows && from.Next() {
		first = append(first, t.appendTexts(from.Row(), nil))
	}
	t.measure(first)
	show := t.writeRow
	if vertical || terminalWidth(out) > 0 && t.width() > terminalWidth(out) {
		show = t.writeVertical
	} else {
		t.writeHeader()
		defer t.writeBorder("└", "┴", "┘")
	}
	for _, cells := range first {
		count++
		show(count, cells)
	}
	var cells []string
	for from.Next() {
		count++
		cells = t.appendTexts(from.Row(), cells[:0])
		show(count, cells)
	}
	return count, nil
}

// terminalWidth returns the width of out in columns, or 0 if it is not a terminal.
func terminalWidth(out io.Writer) int {
	f, ok := out.(*os.File)
	if !ok {
		return 0
	}
	width, _, err := term.GetSize(int(f.Fd()))
	if err != nil {
		return 0
	}
	return width
}

// table is the state of one call of Table.
type table struct {
	out     *bufio.Writer
	columns []client.Column
	widths  []int // of each column, in terminal cells, without padding; they only grow
}

// appendTexts appends the display form of each cell of row to the slice to.
func (t *table) appendTexts(row []any, to []string) []string {
	for _, cell := range row {
		if cell == nil {
			to = append(to, "NULL")
		} else {
			to = append(to, screen.Printable(client.Text(cell)))
		}
	}
	return to
}

// measure finds the widths of the columns.
func (t *table) measure(rows [][]string) {
	t.widths = make([]int, len(t.columns))
	for i, c := range t.columns {
		t.widths[i] = widthOf(screen.Printable(c.Name))
	}
	for _, cells := range rows {
		for i, cell := range cells[:min(len(cells), len(t.widths))] {
			t.widths[i] = max(t.widths[i], widthOf(cell))
		}
	}
}

// width returns the width of the table, including its borders.
func (t *table) width() int {
	all := 1
	for _, w := range t.widths {
		all += w + utf8.RuneCountInString(" │ ")
	}
	return all
}

func (t *table) put(s string) {
	t.out.WriteString(s) //nolint:errcheck // Flush returns the error
}

func (t *table) writeHeader() {
	names := make([]string, len(t.columns))
	for i, c := range t.columns {
		names[i] = screen.Printable(c.Name)
	}
	t.writeBorder("┌", "┬", "┐")
	t.writeRow(0, names)
	t.writeBorder("├", "┼", "┤")
}

// writeBorder writes a horizontal border with the given corner and junction characters.
func (t *table) writeBorder(left, middle, right string) {
	t.put(left)
	for i, w := range t.widths {
		if i > 0 {
			t.put(middle)
		}
		for range w + 2 {
			t.put("─")
		}
	}
	t.put(right + "\n")
}

const spaces = "                                                                "

// writeRow writes one table row, and widens the columns that are too narrow for it.
func (t *table) writeRow(_ int, cells []string) {
	for i, cell := range cells {
		width := widthOf(cell)
		t.widths[i] = max(t.widths[i], width)
		t.put("│ ")
		t.put(cell)
		for pad := t.widths[i] - width + 1; pad > 0; pad -= len(spaces) {
			t.put(spaces[:min(pad, len(spaces))])
		}
	}
	t.put("│\n")
}

// writeVertical writes a row vertically, as one "name: value" line for each column.
func (t *table) writeVertical(number int, cells []string) {
	widest := 0
	for _, c := range t.columns {
		widest = max(widest, utf8.RuneCountInString(c.Name))
	}
	fmt.Fprintf(t.out, "── row %d\n", number)
	for i, c := range t.columns {
		fmt.Fprintf(t.out, "%*s: %s\n", widest, screen.Printable(c.Name), cells[i])
	}
}

// widthOf returns the number of terminal columns that s occupies.
func widthOf(s string) int {
	for i := range len(s) {
		if s[i] >= utf8.RuneSelf {
			return text.StringWidthWithoutEscSequences(s)
		}
	}
	return len(s)
}
