package catalog

import (
	"fmt"
	"testing"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
)

// A crafted list can rename all fields through one name, which takes quadratic time to resolve.
func TestWorkOfResolvingRenamesIsBounded(t *testing.T) {
	named := func(name string, since int) Field {
		return Field{Column: col.Column{Name: name, Type: col.TypeInt, Length: 4}, Role: RoleColumn, Incarnation: Incarnation{Since: hlc.Timestamp(since)}}
	}
	for n, want := range map[int]string{8: "end0", MaxRetirements / 2: "c0"} {
		// Each field has a type of its own, and is renamed to "x" and then to its final name.
		var list Retirements
		var fields []Field
		add := func(from Field, to string) {
			list = append(list, Retirement{from, to, Incarnation{Since: hlc.Timestamp(10 + len(list))}})
		}
		for i := range n {
			fields = append(fields, named(fmt.Sprint("c", i), 1))
			fields[i].Type, fields[i].Scale, fields[i].Length = col.TypeDecimal, i%16, 16+i/16
			add(fields[i], "x")
		}
		for i, f := range fields {
			f.Name, f.Incarnation = "x", list[i].Next
			add(f, fmt.Sprint("end", i))
		}
		if got := list.resolve(fields)[0].Name; got != want {
			t.Errorf("%d fields: the first is named %q, want %q", n, got, want)
		}
	}
}
