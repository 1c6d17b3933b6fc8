package main

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// table collects the results of all trials.
type table struct {
	rows  []string // in order of first appearance
	cells map[cell][]float64
}

type cell struct{ row, column string }

func (t *table) add(row, column string, value float64) {
	if t.cells == nil {
		t.cells = map[cell][]float64{}
	}
	if !slices.Contains(t.rows, row) {
		t.rows = append(t.rows, row)
	}
	t.cells[cell{row, column}] = append(t.cells[cell{row, column}], value)
}

// print prints the medians as Markdown.
func (t *table) print(columns []contender) {
	fmt.Print("| |")
	for _, c := range columns {
		fmt.Printf(" %s |", c.name)
	}
	fmt.Println("\n|" + strings.Repeat(" --- |", 1+len(columns)))
	for _, row := range t.rows {
		fmt.Printf("| %s |", row)
		for _, c := range columns {
			if all := slices.Sorted(slices.Values(t.cells[cell{row, c.name}])); len(all) > 0 {
				fmt.Print(" ", rounded((all[(len(all)-1)/2]+all[len(all)/2])/2))
			}
			fmt.Print(" |")
		}
		fmt.Println()
	}
}

// rounded formats value with three significant digits and thousands separators.
func rounded(value float64) string {
	value, _ = strconv.ParseFloat(fmt.Sprintf("%.3g", value), 64) // cannot fail
	text := strconv.FormatFloat(value, 'f', -1, 64)
	for at := len(text) - 3; at > 0 && value >= 1000; at -= 3 {
		text = text[:at] + "," + text[at:]
	}
	return text
}
