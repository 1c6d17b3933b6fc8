package detect

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/scan"
	"github.com/tarbitrator/tarbitrator/internal/col"
)

// This file notices a file that has several devices although no flag names a tag. As one series, their rows would
// give wrong sums and rates.
//
// The rule: a column identifies devices if the lines of each of its values have an order that the file as a whole lacks,
// and if two values cover the same period. A state or the number of a batch has no such effect.

const (
	sampledFields = 64  // the first of each line
	sampledRun    = 250 // lines, at the start and after each turn of the time
	sampledTurns  = 8
	maxSpans      = 100_000
)

// deviceEvidence holds a sample of the rows of a file without tags.
type deviceEvidence struct {
	rows      []sampledRow
	previous  sampledRow // not in rows, unless wanted is positive
	wanted    int        // the rest of the current run
	direction int
	turns     int

	spans []span // for each file with rows, also for each of joined files
}

type sampledRow struct {
	time   int64
	fields []scan.Field
}

func (r sampledRow) clone() sampledRow { return sampledRow{r.time, slices.Clone(r.fields)} }

// A span is the range of the times of some rows.
type span struct {
	first, last int64
	file        *FileHeader
	part        int       // the further headers before it
	line        scan.Line // of its first row
}

// Add adds a valid row of file, which follows part further headers. Its time must be certain.
func (e *deviceEvidence) Add(file *FileHeader, part int, line scan.Line, time int64, fields []scan.Field) {
	if n := len(e.spans); n == 0 || (e.spans[n-1].file != file || e.spans[n-1].part != part) && n < maxSpans {
		e.spans = append(e.spans, span{time, time, file, part, line})
	}
	s := &e.spans[len(e.spans)-1]
	s.first, s.last = min(s.first, time), max(s.last, time)

	step := cmp.Compare(time, e.previous.time)
	switch {
	case len(e.rows) == 0:
		e.wanted = sampledRun
	case e.direction == 0:
		e.direction = step
	case e.wanted == 0 && step != e.direction && e.turns < sampledTurns:
		e.rows = append(e.rows, e.previous.clone())
		e.turns++
		e.wanted = sampledRun
	}

	row := sampledRow{time, fields[:min(len(fields), sampledFields)]}
	if e.wanted > 0 {
		e.wanted--
		e.rows = append(e.rows, row.clone())
		row.fields = nil // it must not be sampled twice
	}
	e.previous = sampledRow{time, append(e.previous.fields[:0], row.fields...)}
}

// sampled returns the rows of the sample.
func (e *deviceEvidence) sampled() []sampledRow {
	return slices.DeleteFunc(slices.Clone(e.rows), func(r sampledRow) bool { return len(r.fields) == 0 })
}

var wholeNumber = regexp.MustCompile(`^\d+$`)

func isState(text string) bool { return convert.ContainsFold(convert.CommonStates, text) }

// deviceWord matches the name of a column whose values identify devices.
var deviceWord = regexp.MustCompile(`^(tag|signal|sensor|device|meter|channel|station|serial)_?(name|id|no|number)?$`)

// groupBy returns the rows of each value of a field, or nil if some value cannot be the name of a device.
func groupBy(rows []sampledRow, field int) (groups [][]sampledRow, hasWords bool) {
	indexes := map[string]int{}
	for _, r := range rows {
		if field >= len(r.fields) {
			return nil, false
		}
		name := r.fields[field].Trim().Text
		if _, found := indexes[name]; !found {
			isNumber := wholeNumber.MatchString(name)
			isTime := dateStart.MatchString(name) || timeOfDay.MatchString(name)
			if name == "" || isTime || !isNumber && convert.NotationOf(name) != convert.NotNumber || isState(name) {
				return nil, false
			}
			indexes[name], groups = len(groups), append(groups, nil)
			hasWords = hasWords || !isNumber
		}
		groups[indexes[name]] = append(groups[indexes[name]], r)
	}
	return groups, hasWords
}

// FindDeviceColumn returns the first of candidates that identifies devices, or -1. names are those
// of all fields, and numeric lists the fields with numbers.
func (e *deviceEvidence) FindDeviceColumn(names []string, candidates, numeric []int, cells *convert.CellReader) int {
	rows := e.sampled()
	for _, field := range candidates {
		groups, _ := groupBy(rows, field)
		if !overlap(groups) || 2*len(groups) > len(rows) {
			continue
		}
		if ordersTime(rows, groups) || deviceWord.MatchString(names[field]) {
			return field
		}

		// A few rows would be steady, or would rise, by chance.
		const minRows = 4
		isSwitch := len(groups) == 2 && slices.ContainsFunc(groups, func(g []sampledRow) bool { return g[0].fields[field].Text == "0" })
		if minRows*len(groups) > len(rows) || isSwitch {
			continue
		}
		isUnsteady := func(group []sampledRow) bool { return len(group) >= minRows && steadyShare(group) < 0.8 }
		if steadyShare(rows) < 0.6 && !slices.ContainsFunc(groups, isUnsteady) {
			return field
		}
		for _, counter := range numeric {
			if counter != field && counter < len(rows[0].fields) && ordersCounter(rows, groups, counter, cells) {
				return field
			}
		}
	}
	return -1
}

// overlap reports whether two groups cover the same period.
func overlap(groups [][]sampledRow) bool {
	var spans []span
	for _, group := range groups {
		byTime := func(a, b sampledRow) int { return cmp.Compare(a.time, b.time) }
		if len(group) > 1 {
			spans = append(spans, span{first: slices.MinFunc(group, byTime).time, last: slices.MaxFunc(group, byTime).time})
		}
	}
	_, _, found := findOverlap(spans)
	return found
}

func findOverlap(spans []span) (a, b span, found bool) {
	slices.SortFunc(spans, func(a, b span) int { return cmp.Compare(a.first, b.first) })
	for i := 1; i < len(spans); i++ {
		if spans[i].first < spans[i-1].last {
			return spans[i-1], spans[i], true
		}
	}
	return a, b, false
}

// countSteps returns how often value rises and falls from one row to the next within each group.
func countSteps[T cmp.Ordered](value func(sampledRow) T, groups ...[]sampledRow) (up, down int) {
	for _, group := range groups {
		for i := 1; i < len(group); i++ {
			a, b := value(group[i-1]), value(group[i])
			up, down = up+count(b > a), down+count(b < a)
		}
	}
	return up, down
}

// ordersTime reports whether the time has one direction in all groups, but not in rows.
func ordersTime(rows []sampledRow, groups [][]sampledRow) bool {
	timeOf := func(r sampledRow) int64 { return r.time }
	return min(countSteps(timeOf, rows)) > 0 && min(countSteps(timeOf, groups...)) == 0
}

// ordersCounter reports whether a field moves in one direction in all groups, like the total of a meter, but not in rows.
func ordersCounter(rows []sampledRow, groups [][]sampledRow, field int, cells *convert.CellReader) bool {
	column := col.Column{Type: col.TypeDouble}
	value := func(r sampledRow) float64 {
		v, err := cells.Value(&convert.Notes{}, r.fields[field], &column)
		if err != nil || v.IsNull() {
			return math.NaN() // it neither rises nor falls
		}
		return v.Float
	}
	up, down := countSteps(value, groups...)
	return min(up, down) == 0 && 4*max(up, down) >= len(rows) && min(countSteps(value, rows)) > 1
}

// steadyShare returns the share of the intervals between rows that are within a tenth of their median.
func steadyShare(rows []sampledRow) float64 {
	var steps []float64
	for i := 1; i < len(rows); i++ {
		steps = append(steps, math.Abs(float64(rows[i].time)-float64(rows[i-1].time)))
	}
	slices.Sort(steps)
	median, steady := steps[len(steps)/2], 0
	for _, step := range steps {
		steady += count(math.Abs(step-median) <= median/10)
	}
	return float64(steady) / float64(len(steps))
}

// FindSeparator returns the one of candidates with the fewest values that tells apart most sampled rows with equal times,
// or -1. Devices share many times, and corrections only a few.
func (e *deviceEvidence) FindSeparator(candidates []int) int {
	rows := e.sampled()
	repeats := func(groups ...[]sampledRow) (n int) {
		for _, group := range groups {
			times := map[int64]bool{}
			for _, r := range group {
				times[r.time] = true
			}
			n += len(group) - len(times)
		}
		return n
	}
	all := repeats(rows)
	if len(candidates) < 2 || all == 0 || 3*all < len(rows) {
		return -1
	}

	best, fewest := -1, math.MaxInt
	for _, field := range candidates {
		groups, hasWords := groupBy(rows, field)
		mayBeReadings := !hasWords && 2*len(groups) > len(rows)
		if groups != nil && !mayBeReadings && len(groups) < fewest && 2*repeats(groups...) < all {
			best, fewest = field, len(groups)
		}
	}
	return best
}

// CheckFiles returns a question if two files with the same columns cover the same period.
func (e *deviceEvidence) CheckFiles() error {
	byColumns := map[string][]span{}
	for _, s := range e.spans {
		columns := fmt.Sprint(slices.Sorted(slices.Values(s.file.Places)))
		byColumns[columns] = append(byColumns[columns], s)
	}
	for _, columns := range slices.Sorted(maps.Keys(byColumns)) {
		if a, b, found := findOverlap(byColumns[columns]); found {
			return fmt.Errorf("the files with the lines %v and %v cover the same period with different rows: "+
				"%s; if they have one device, use --tags ''",
				a.line, b.line, FileAdvice)
		}
	}
	return nil
}

// FileAdvice is the remedy for files that have different rows for one period.
const FileAdvice = "if each file has its own device, import each with its tag, such as --set meter=hall"
