package csvfile

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/detect"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/scan"
	"github.com/tarbitrator/tarbitrator/cli/split"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/schemaless"
)

// This file implements --split, which makes the signals of a machine the columns of one series. A line then writes only
// the columns of its own signal. The template for Telegraf in package collector follows the same rules.

// maxSignals bounds splitter.signals.
const maxSignals = 1 << 18

// splitter holds the state of --split. All its integers are indexes of fields.
type splitter struct {
	pattern  *split.Pattern
	source   int // has the names of the signals
	firstTag int // the fields for pattern.Tags start here

	// These fields are set if the pattern has {field}.
	values  []int              // the fields with the values of a signal
	reading int                // the one of values whose column has no suffix, or -1
	targets map[string]*target // by {field}

	signals map[string]signal // by name; it belongs to one pass
}

// A target holds the columns for one value of {field}.
type target struct {
	columns []int // for each of splitter.values
	words   int   // for the readings that are words

	numberShape, wordShape shape // they belong to one pass
}

// signal is the result of splitting one name.
type signal struct {
	tags   []string
	target *target
	fault  error
}

// prepareSplit sets c.splitter, and adds its tags and columns to c.header.
func (c *csvCodec) prepareSplit(ctx context.Context) error {
	h := &c.header
	source, err := h.Find("--split", []string{c.Split.Source})
	if err != nil {
		return err
	}
	if !slices.Contains(h.Kept, source[0]) {
		return fmt.Errorf("--split: the column %s has the time, or is skipped", h.Names[source[0]])
	}
	h.Kept = slices.DeleteFunc(h.Kept, func(i int) bool { return i == source[0] })

	s := &splitter{pattern: c.Split, source: source[0], firstTag: len(h.Texts), targets: map[string]*target{}}
	for _, tag := range c.Split.Tags {
		if err := h.addTag("--split", tag, scan.Field{}); err != nil {
			return err
		}
	}
	if c.Split.HasField {
		if s.values, err = h.takeValues(c.Tags, c.schema); err != nil {
			return fmt.Errorf("--split: %w", err)
		}
		s.reading = s.values[0]
		if len(s.values) > 1 {
			s.reading = -1
			if i := slices.IndexFunc(s.values, func(field int) bool { return h.Names[field] == split.ValueKey }); i >= 0 {
				s.reading = s.values[i]
			}
		}

		names, err := c.listFields(ctx, s)
		if err != nil {
			return err
		}
		c.addTargets(s, names)
	}
	c.splitter = s
	return nil
}

// listFields returns the values of {field} in the files, in the order of their lines.
func (c *csvCodec) listFields(ctx context.Context, s *splitter) (fields []string, err error) {
	names, isListed := map[string]bool{}, map[string]bool{}
	add := func(name scan.Field) {
		if names[name.Text] {
			return
		}
		if len(names) < maxSignals {
			names[strings.Clone(name.Text)] = true
		}
		if _, field, ok := s.pattern.Match(name.Trim().Text); ok && !isListed[field] {
			fields = append(fields, strings.Clone(field))
			isListed[fields[len(fields)-1]] = true
		}
	}

	switch h := &c.header; {
	case s.source < h.Width:
		err = c.eachRecord(ctx, func(rec scan.Record) bool {
			// The survey has yet to decide whether further empty fields are the rule.
			row, err := c.arrange(rec.Fields[:min(len(rec.Fields), c.file.Own.Width)])
			if err == nil && !c.parts.Reorders(rec) {
				add(row[s.source])
			}
			return len(fields) <= sql.MaxColumns
		})
	case h.signals != nil && s.source == h.signalName:
		for _, i := range h.signals {
			add(scan.Field{Text: h.Texts[i]})
		}
	default:
		add(h.added[s.source-h.Width])
	}
	if len(fields) > sql.MaxColumns {
		return nil, fmt.Errorf("--split: {field} has over %d values, and each would be a column: check the pattern", sql.MaxColumns)
	}
	return fields, err
}

// addTargets adds the columns that each of the fields may need. Those without a value are not created.
func (c *csvCodec) addTargets(s *splitter, fields []string) {
	h := &c.header
	firstTag := len(c.schema.columns) - c.schema.tags
	columns, tags := c.schema.columns[c.schema.key:firstTag], slices.Clone(c.schema.columns[firstTag:])
	for _, field := range h.Kept {
		if detect.FindColumn(tags, h.Names[field]) < 0 {
			tags = append(tags, col.Column{Name: h.Names[field], Type: col.TypeVarchar})
		}
	}

	var keys []string
	for _, field := range fields {
		for _, value := range s.values {
			key := field + "_" + h.Names[value]
			if value == s.reading {
				key = field
			}
			keys = append(keys, key)
		}
		keys = append(keys, field+split.TextSuffix)
	}

	// A collector would give the columns these names.
	var all []int
	byName := map[string]int{}
	for _, name := range schemaless.FieldColumns(keys, columns, tags) {
		if byName[name] == 0 {
			byName[name] = h.name(name)
		}
		all = append(all, byName[name])
	}
	for i, field := range fields {
		own := all[i*(len(s.values)+1):][:len(s.values)+1]
		s.targets[field] = &target{columns: own[:len(s.values)], words: own[len(s.values)]}
	}
}

// presetTypes gives the new columns for readings the types that a collector would. It must follow --text.
func (s *splitter) presetTypes(bindings []binding) {
	types := map[int]col.Type{}
	for _, t := range s.targets {
		types[t.words] = col.TypeVarchar
	}
	if i := slices.Index(s.values, s.reading); i >= 0 {
		for _, t := range s.targets {
			types[t.columns[i]] = col.TypeDouble
		}
	}
	for i, b := range bindings {
		if t, found := types[b.field]; found && b.Type == col.TypeNull {
			bindings[i].preset(t)
		}
	}
}

// begin starts a pass.
func (s *splitter) begin(bindings []binding, key string) {
	byField := map[int]*binding{}
	for i := range bindings {
		byField[bindings[i].field] = &bindings[i]
	}

	s.signals = map[string]signal{}
	for field, t := range s.targets {
		var numbers, words []source
		for i, from := range s.values {
			number, word := byField[t.columns[i]], byField[t.columns[i]]
			isText := number != nil && number.Type.Storage() == col.StoreBytes
			if from == s.reading && !isText {
				word = byField[t.words]
			}
			numbers, words = append(numbers, source{number, from}), append(words, source{word, from})
		}
		t.numberShape, t.wordShape = newShape(key, numbers), newShape(key, words)
		if i := slices.Index(s.values, s.reading); i >= 0 && byField[t.columns[i]] != nil && byField[t.words] != nil &&
			byField[t.columns[i]].Type.Storage() != col.StoreBytes {
			t.numberShape.rival, t.wordShape.rival = byField[t.words], byField[t.columns[i]]
		}
		t.numberShape.signal = xxhash.Sum64String(field)
		t.wordShape.signal = t.numberShape.signal
	}
}

// apply sets the tags among the fields of a row. It returns the shape of the row, or nil if that is the shape of its file.
func (s *splitter) apply(fields []scan.Field, cells *convert.CellReader) (*shape, error) {
	sig := s.lookUp(fields[s.source].Trim().Text)
	for i, tag := range sig.tags {
		fields[s.firstTag+i] = scan.Field{Text: tag, Quoted: true}
	}
	if sig.target == nil {
		return nil, sig.fault
	}

	result := &sig.target.numberShape
	for _, cell := range result.cells {
		text := strings.TrimSpace(fields[cell.from].Text)
		isBool := strings.EqualFold(text, "true") || strings.EqualFold(text, "false")
		if isBool && cell.Type.Storage() != col.StoreBytes {
			fields[cell.from] = scan.Field{Text: strconv.Itoa(count(len(text) == len("true")))}
		}
	}
	if s.reading >= 0 {
		text := strings.TrimSpace(fields[s.reading].Text)
		isWord := convert.NotationOf(text) == convert.NotNumber && !cells.IsState(text) && !strings.EqualFold(text, "NaN")
		if isWord && !cells.IsNull(&fields[s.reading], col.TypeDouble) {
			result = &sig.target.wordShape
		}
	}
	return result, nil
}

func (s *splitter) lookUp(name string) signal {
	sig, found := s.signals[name]
	if found {
		return sig
	}

	name = strings.Clone(name)
	tags, field, ok := s.pattern.Match(name)
	sig = signal{tags: tags, target: s.targets[field]}
	if !ok || s.pattern.HasField && sig.target == nil {
		sig.fault = fmt.Errorf("%.80q does not match --split '%s'", name, s.pattern)
	}
	if len(s.signals) < maxSignals {
		s.signals[name] = sig
	}
	return sig
}
