package tsbs

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
)

// A report collects samples, and prints their medians as a Markdown table.
type report struct {
	lines   []string
	samples map[cell][]float64
	queries []string // the lines that count towards the geometric mean
	others  []string // the systems that the pair is compared with
}

type cell struct{ line, system string }

func (r *report) add(line string, s *system, v float64) {
	if !slices.Contains(r.lines, line) {
		r.lines = append(r.lines, line)
	}
	if s.name != pairName && !slices.Contains(r.others, s.name) {
		r.others = append(r.others, s.name)
	}
	c := cell{line, s.name}
	r.samples[c] = append(r.samples[c], v)
}

func (r *report) addMemory(when string, s *system) {
	current, peak := s.memoryMB()
	r.add("memory of a host "+when+", MB", s, slices.Max(current))
	r.add("peak memory of a host "+when+", MB", s, slices.Max(peak))
}

// printAll prints one table for each other system, or one for the pair alone.
func (r *report) printAll(title string) {
	if len(r.others) == 0 {
		r.print(title, "no peer")
	}
	for _, other := range r.others {
		r.print(title, other)
	}
}

// print prints a table that compares the pair with another system.
func (r *report) print(title, other string) {
	printRow := func(cells ...string) {
		fmt.Printf("| %s |\n", strings.Join(cells, " | "))
	}
	fmt.Println()
	printRow(title, pairName, other, "ratio")
	printRow("---", "---", "---", "---")
	var logRatios []float64
	for _, line := range r.lines {
		ours, theirs := quantile(r.samples[cell{line, pairName}], 0.5), quantile(r.samples[cell{line, other}], 0.5)
		printRow(line, threeDigits(ours), threeDigits(theirs), threeDigits(ours/theirs))
		if slices.Contains(r.queries, line) && !math.IsNaN(ours/theirs) {
			logRatios = append(logRatios, math.Log(ours/theirs))
		}
	}
	if len(logRatios) > 1 {
		line := fmt.Sprintf("geometric mean of %d queries", len(logRatios))
		printRow(line, "", "", threeDigits(math.Exp(mean(logRatios))))
	}
	fmt.Println()
}

func threeDigits(v float64) string {
	if math.IsNaN(v) || math.IsInf(v, 0) {
		return "-"
	}
	rounded, _ := strconv.ParseFloat(fmt.Sprintf("%.3g", v), 64)
	return strconv.FormatFloat(rounded, 'f', -1, 64)
}

func quantile(values []float64, q float64) float64 {
	if len(values) == 0 {
		return math.NaN()
	}
	sorted, at := slices.Sorted(slices.Values(values)), q*float64(len(values)-1)
	return (sorted[int(at)] + sorted[int(math.Ceil(at))]) / 2
}

func sum(values []float64) (total float64) {
	for _, v := range values {
		total += v
	}
	return total
}

func mean(values []float64) float64 { return sum(values) / float64(len(values)) }

func largestIncrease(before, after []float64) (largest float64) {
	for i := range before {
		largest = max(largest, after[i]-before[i])
	}
	return largest
}
