package csvfile

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/detect"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/scan"
	"github.com/tarbitrator/tarbitrator/cli/split"
)

// This file adds the fields that flags give to each line: those of --set, --columns-as and --split.

// fieldList describes the fields of a row. Those of the files come first. They are followed by the added fields, and then
// by the columns of --split, which have a text and a name, but take their values from other fields.
type fieldList struct {
	detect.Header
	added       []scan.Field
	addedTags   []int // the added fields that are tags of a new table
	signals     []int // with --columns-as, the fields that each give a row; they are not kept
	signalName  int   // with --columns-as, the added field for the name of a signal; the next has its value
	firstTarget int   // the first column of --split
}

// name appends a kept field, and returns its index.
func (h *fieldList) name(text string) int {
	field := len(h.Texts)
	h.Kept, h.Texts, h.Names = append(h.Kept, field), append(h.Texts, text), append(h.Names, detect.SpelledName(text, field))
	return field
}

// add appends an added field, and returns its index.
func (h *fieldList) add(text string, value scan.Field) int {
	h.added = append(h.added, value)
	h.firstTarget++
	return h.name(text)
}

// addTag is add for a tag that a flag supplies.
func (h *fieldList) addTag(flag, name string, value scan.Field) error {
	if slices.ContainsFunc(h.Kept, func(i int) bool { return strings.EqualFold(h.Texts[i], name) }) {
		return fmt.Errorf("%s: the file has a column %q already: omit it with --skip-columns", flag, name)
	}
	h.addedTags = append(h.addedTags, h.add(name, value))
	return nil
}

// newFieldList applies --set and --columns-as to the header of the files. s is the schema of the table.
func newFieldList(files detect.Header, o Options, s schema) (h fieldList, err error) {
	h = fieldList{Header: files, firstTarget: len(files.Texts)}
	for _, assignment := range o.Set {
		name, value, _ := strings.Cut(assignment, "=")
		if err := h.addTag("--set", name, scan.Field{Text: value, Quoted: true}); err != nil {
			return h, err
		}
	}
	if o.ColumnsAs == "" {
		return h, nil
	}

	if h.signals, err = h.takeValues(o.Tags, s); err != nil {
		return h, fmt.Errorf("--columns-as: %w", err)
	}
	value := split.ValueKey
	if columns := s.columns[s.key+1 : len(s.columns)-s.tags]; len(columns) == 1 && o.Split == nil {
		value = columns[0].Name
	}
	h.signalName = h.add(o.ColumnsAs, scan.Field{})
	h.addedTags = append(h.addedTags, h.signalName)
	h.add(value, scan.Field{})
	return h, nil
}

// takeValues removes the fields with values from h.kept, and returns them. The others identify a device, and so apply
// to all values of their line. tags is the value of --tags.
func (h *fieldList) takeValues(tags []string, s schema) (values []int, _ error) {
	tagFields, err := h.Find("--tags", tags)
	if err != nil {
		return nil, err
	}
	tagFields = append(tagFields, h.addedTags...)
	tableTags := s.columns[len(s.columns)-s.tags:]
	h.Kept = slices.DeleteFunc(h.Kept, func(i int) bool {
		isTag := detect.FindColumn(tableTags, h.Texts[i]) >= 0 || detect.FindColumn(tableTags, h.Names[i]) >= 0
		if isTag || slices.Contains(tagFields, i) || h.Names[i] == convert.Tbname {
			return false
		}
		values = append(values, i)
		return true
	})
	if len(values) == 0 {
		return nil, errors.New("the file has no columns besides the time and the tags")
	}
	return values, nil
}
