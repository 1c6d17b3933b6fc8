package csvfile

import (
	"cmp"
	"errors"
	"regexp"
	"slices"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
)

// This file counts the faults of rejected lines, so that an error can name the commonest.

// fieldError is the fault of one field. Its text is made only on demand, because most are just counted.
type fieldError struct {
	name  string
	cause error
}

func (e fieldError) Error() string { return e.name + ": " + e.cause.Error() }

func (e fieldError) Unwrap() error { return e.cause }

var errNoTime = errors.New("the timestamp is missing")

// faultCounts counts the rejected rows by the kind of their fault.
type faultCounts struct {
	kinds  map[string]int // the indexes in counts
	counts []faultCount
}

type faultCount struct {
	count int64
	first error // with its line; nil for the faults that only the host has found
}

// particulars matches the parts of a message that differ between faults of one kind.
var particulars = regexp.MustCompile(`"[^"]*"|'[^']*'|\d+`)

func faultKind(fault error) string {
	name := ""
	if field, ok := errors.AsType[fieldError](fault); ok {
		name = field.name
	}
	if _, ok := errors.AsType[convert.FormatError](fault); ok || fault == nil { // the text of a FormatError is slow
		return name
	}
	return particulars.ReplaceAllString(fault.Error(), "")
}

func (f *faultCounts) add(r *row) {
	const maxKinds = 1000
	kind := faultKind(r.fault)
	i, found := f.kinds[kind]
	if !found {
		if len(f.counts) == maxKinds {
			return
		}
		if f.kinds == nil {
			f.kinds = map[string]int{}
		}
		i, f.counts = len(f.counts), append(f.counts, faultCount{})
		f.kinds[kind] = i
	}

	c := &f.counts[i]
	c.count++
	if c.first == nil && r.fault != nil {
		c.first = r.describeFault()
	}
}

// commonest returns the first fault of the commonest kind, or nil if that is unknown.
func (f *faultCounts) commonest() error {
	if len(f.counts) == 0 {
		return nil
	}
	return slices.MaxFunc(f.counts, func(a, b faultCount) int { return cmp.Compare(a.count, b.count) }).first
}
