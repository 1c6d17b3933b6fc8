package fit

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/col"
)

// Adopted is a saved table with the names and types of a Schema.
type Adopted struct {
	Columns, Tags []col.Values // both nil if the table cannot be stored at all
	Misfits       col.Bitmap   // the rows that cannot be stored
	Reason        error        // of the first misfit, or nil
}

// Adopt extends s for a table that was saved under another schema. columns excludes the timestamp, and
// each tag has one value. A column or tag that s cannot hold is left out, so only the rows that have a
// value in it are misfits. The result may share memory with the arguments, which do not change.
func (s *Schema) Adopt(columns, tags []col.Values) (a Adopted) {
	a.Tags = a.adoptList(&s.Tags, &s.Columns, tags, columns)
	if a.Reason != nil {
		return Adopted{Reason: a.Reason}
	}
	a.Columns = a.adoptList(&s.Columns, &s.Tags, columns, tags)
	if len(a.Columns) == 0 {
		return Adopted{Reason: cmp.Or(a.Reason, errors.New("none of its columns fits"))}
	}
	return a
}

// adoptList adopts the columns of one role into l. other and savedOther are those of the other role.
func (a *Adopted) adoptList(l, other *List, saved, savedOther []col.Values) (fitted []col.Values) {
	used := make(map[string]bool, len(saved))
	isSaved := make(map[string]bool, len(saved))
	for i := range saved {
		isSaved[saved[i].Name] = true
	}

	for _, v := range saved {
		isPlaceholder := l.tags && v.Name == PlaceholderTag && v.Nulls.Get(0)
		if isPlaceholder && !l.Has(v.Name) {
			continue
		}

		if !l.Has(v.Name) {
			if live := l.otherSpelling(v.Name); live != "" && !isSaved[live] {
				v.Name = live
			}
		}
		v.Name = l.savedName(v.Name, other, savedOther)
		if to := l.TypeFor(v.Name, v.Type); to != v.Type {
			v = a.convert(&v, to)
		}

		_, err := l.check([]col.Column{v.Column}, other)
		if used[v.Name] {
			err = fmt.Errorf("two saved %ss would share the name %q", l.Kind(), v.Name)
		}
		if err != nil {
			for row := range v.Len() {
				a.reject(&v, row, err)
			}
			continue
		}

		if l.growth(v.Column) > 0 {
			l.put(v.Column)
		}
		used[v.Name] = true
		fitted = append(fitted, v)
	}
	return fitted
}

// savedName returns the name in l for a saved column. Of a field and a tag with one key, the first to
// arrive gets the exact name, so the two schemas may have chosen differently.
func (l *List) savedName(name string, other *List, savedOther []col.Values) string {
	if !l.Has(name) && strings.Contains(name, "__") {
		for i := range savedOther {
			if exact := savedOther[i].Name; l.Has(exact) && AlternateName(exact, l.Kind()) == name {
				return exact
			}
		}
	}
	isTime := !l.tags && name == l.planned[0].Name
	return l.NameFor(name, isTime || other.Has(name))
}

// convert returns numbers in another type, and rejects the rows for which that is not exact.
func (a *Adopted) convert(v *col.Values, to col.Type) col.Values {
	out := col.Values{Column: col.Column{Name: v.Name, Type: to, Length: to.Width()}}
	inexact := InexactError(out.Column, v.Type)
	for row := range v.Len() {
		value := v.Value(row)
		bits := uint64(value.Int)
		if !v.Type.Integer() {
			bits = math.Float64bits(value.Float)
		}
		switch bits, exact := Number(bits, v.Type, to); {
		case value.IsNull(), !exact:
			a.reject(v, row, inexact)
			out.AppendNull()
		case to.Integer():
			out.AppendInt(int64(bits))
		default:
			out.AppendFloat(math.Float64frombits(bits))
		}
	}
	return out
}

// reject marks a row as a misfit, unless it has no value in v.
func (a *Adopted) reject(v *col.Values, row int, reason error) {
	if !v.Nulls.Get(row) {
		a.Misfits.Set(row)
		a.Reason = cmp.Or(a.Reason, reason)
	}
}
