// Package expect has the one assertion for tests that consist of many short checks.
package expect

import (
	"reflect"
	"testing"
)

// Equal fails the test unless got and want are deeply equal. The message includes context, which
// identifies the row of a table.
func Equal[T any](t testing.TB, got, want T, context ...any) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v %+v", got, want, context)
	}
}
