package csvfile

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/detect"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/fit"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file decides, without I/O, which column of a table each field of a CSV file belongs to.
//
// Invariant: the column of a field does not depend on its position, unless two fields have the same text.

// binding assigns a field to a column.
type binding struct {
	col.Column
	field int
	isTag bool
	isNew bool // the table lacks the column
}

// noColumn returns the error for a field that has values, but no column in s.
func (h *fieldList) noColumn(s schema, field int) error {
	text, name := h.Texts[field], h.Names[field]
	switch {
	case name == convert.Tbname:
		return errors.New("the column tbname needs a super table: omit it with --skip-columns tbname")
	case field >= h.firstTarget:
		return fmt.Errorf("the table has no column %.80q: add it with --create", text)
	case detect.FindColumn(s.columns, text) >= 0:
		return fmt.Errorf("column %q appears twice: add the second with --create, or omit it with --skip-columns %s", text, name)
	}
	return fmt.Errorf("the table has no column %.80q: add it with --create, omit it with --skip-columns %s, "+
		"or rename all columns with %s", text, name, h.RenameFlags)
}

// hasDeviceTags reports whether s is a super table with another tag than the placeholder.
func (s schema) hasDeviceTags() bool {
	return slices.ContainsFunc(s.columns[len(s.columns)-s.tags:], func(tag col.Column) bool {
		return s.super && tag.Name != fit.PlaceholderTag
	})
}

// binder holds the state of bind.
type binder struct {
	*fieldList
	schema schema
	exact  map[string]int   // the index of each column, by name
	folded map[string][]int // by name in lower case
	taken  map[string]bool
	bound  map[int]binding // by field
}

// bind finds the column of each kept field. A field without a column gets a new one, which has no type yet.
// A column of --split has its text as its name, in any case. All other fields try each of these names before any
// field tries the next:
//
//  1. the text itself;
//  2. the text in another case, or its OwnName, unless another text has the same OwnName;
//  3. its PlainName, which lacks signs and symbols, unless that may be the column of another text.
func (h *fieldList) bind(s schema) (bindings []binding, _ error) {
	b := binder{fieldList: h, schema: s, exact: map[string]int{}, folded: map[string][]int{}, bound: map[int]binding{}}
	b.taken = map[string]bool{s.columns[s.key].Name: true}
	for i, c := range s.columns {
		b.exact[c.Name] = i
		b.folded[strings.ToLower(c.Name)] = append(b.folded[strings.ToLower(c.Name)], i)
	}
	sharesOwn, sharesPlain := h.shared(detect.OwnName), h.shared(detect.PlainName)

	for _, field := range h.Kept {
		if i, found := b.exact[h.Texts[field]]; found {
			b.take(field, i)
		}
	}
	for _, field := range h.Kept {
		text := h.Texts[field]
		if field >= h.firstTarget {
			b.takeFolded(field, text)
		} else if own := detect.OwnName(text, field); !sharesOwn[field] {
			b.takeFolded(field, text)
			if own != detect.PlainName(text, field) || !hasSymbol(text) {
				b.takeFolded(field, detect.FreeName(own, b.taken))
			}
		}
	}
	for _, field := range h.Kept {
		if err := b.bindRest(field, sharesOwn[field], sharesPlain[field]); err != nil {
			return nil, err
		}
		bindings = append(bindings, b.bound[field])
	}

	hasTag := slices.ContainsFunc(bindings, func(b binding) bool { return b.isTag })
	if s.hasDeviceTags() && !b.taken[convert.Tbname] && !hasTag {
		return nil, fmt.Errorf(`column "tbname" is missing: a super table needs it, or a tag, to select the child table; `+
			"for a file of one device, use --set %s=VALUE, and for a column for each device, --columns-as %[1]s",
			s.columns[len(s.columns)-s.tags].Name)
	}
	return bindings, nil
}

// shared returns the kept fields whose name is also that of another text.
func (h *fieldList) shared(nameOf func(string, int) string) map[int]bool {
	// Texts without a word, such as % and €, would differ only by their positions. So they share one name here.
	nameAt := func(field int) string {
		if text := h.Texts[field]; text != "" {
			return nameOf(text, -1)
		}
		return nameOf("", field)
	}

	firstText, isShared := map[string]string{}, map[string]bool{}
	for _, field := range h.Kept {
		name := nameAt(field)
		if first, found := firstText[name]; found && first != h.Texts[field] {
			isShared[name] = true
		}
		firstText[name] = h.Texts[field]
	}
	fields := map[int]bool{}
	for _, field := range h.Kept {
		fields[field] = isShared[nameAt(field)]
	}
	return fields
}

// hasSymbol reports whether PlainName drops a character that may be all that tells text from another.
func hasSymbol(text string) bool {
	return detect.Sign.MatchString(text) || strings.ContainsFunc(text, unicode.IsSymbol) || strings.ContainsAny(text, "%‰#*")
}

// take binds field to the column with the index i, unless either is bound already.
func (b *binder) take(field, i int) {
	s := b.schema
	if _, done := b.bound[field]; !done && !b.taken[s.columns[i].Name] {
		b.taken[s.columns[i].Name] = true
		b.bound[field] = binding{Column: s.columns[i], field: field, isTag: i >= len(s.columns)-s.tags}
	}
}

func (b *binder) takeFolded(field int, name string) {
	if i, found := b.exact[name]; found {
		b.take(field, i)
	}
	for _, i := range b.folded[strings.ToLower(name)] {
		if detect.Milli.MatchString(name) == detect.Milli.MatchString(b.schema.columns[i].Name) {
			b.take(field, i)
		}
	}
}

func (b *binder) isFree(name string) bool {
	return slices.ContainsFunc(b.folded[name], func(i int) bool { return !b.taken[b.schema.columns[i].Name] })
}

// bindRest binds a field that has found no column yet: by its PlainName, or to a new column.
func (b *binder) bindRest(field int, sharesOwn, sharesPlain bool) error {
	if _, done := b.bound[field]; done {
		return nil
	}
	text := b.Texts[field]
	if field >= b.firstTarget {
		b.addNew(field, text)
		return nil
	}
	plain := detect.PlainName(text, field)
	if detect.Milli.MatchString(text) && b.isFree(plain) {
		return fmt.Errorf("the column %s may hold mega, and %.80q has milli: list the table's columns in the order of the file, with %s",
			plain, text, b.RenameFlags)
	}

	// A column such as a_kwh_2 got its name from the position of its field in some earlier file.
	mayBeOthers := sharesPlain && (b.isFree(plain) || b.isFree(plain+"_2")) || hasSymbol(text) && b.isFree(plain) && b.isFree(plain+"_2")
	if mayBeOthers {
		return fmt.Errorf("several headers have the name %s, so the column of %.80q is unknown: "+
			"list the table's columns in the order of the file, with %s", plain, text, b.RenameFlags)
	}
	hasSignedColumn := func() bool {
		return slices.ContainsFunc(b.schema.columns, func(c col.Column) bool {
			return c.Name != plain && detect.SignWord.ReplaceAllString(c.Name, "$4") == plain
		})
	}
	if !sharesPlain && (!detect.Sign.MatchString(text) || !hasSignedColumn()) {
		b.takeFolded(field, detect.FreeName(plain, b.taken))
	}
	if _, done := b.bound[field]; done {
		return nil
	}

	name := detect.OwnName(text, field)
	switch {
	case sharesOwn && sql.CheckColumnName(text) != nil:
		return errors.New(b.describeClash(field))
	case sharesOwn:
		name = text
	case b.taken[name]:
		name = detect.SpelledName(text, field)
	}
	b.addNew(field, detect.FreeName(name, b.taken))
	return nil
}

func (b *binder) addNew(field int, name string) {
	b.taken[name] = true
	b.bound[field] = binding{Column: col.Column{Name: name}, field: field, isNew: true}
}

func (h *fieldList) describeClash(field int) string {
	return fmt.Sprintf("%.80q and another header have the same name %.80s: name the columns with %s",
		h.Texts[field], detect.OwnName(h.Texts[field], field), h.RenameFlags)
}
