// Package level says what programs have learned to read since the first version that
// can be upgraded while its cluster serves. It does not say how far a cluster is: that
// is mnode.View.Level, and docs/decisions/0010-levels.md says how it rises.
package level

import (
	"reflect"
	"strconv"
)

// Level stands for a feature, and for all features up to it. A program has Newest; a
// cluster has what all its hosts have.
type Level uint8

// The levels. What older programs can't read gets the next number, which is never used
// again: an entry of a log, a command, a field, a message, a copy, a file. Code that writes it asks first:
//
//	if view.Level.Has(level.X) { ...
const (
	Base     Level = 0 // the first version: its programs say nothing of levels
	Recorded Level = 1 // the metadata hold the cluster's level: command SetLevel, View.Level, the file host of version 2
	Placed   Level = 2 // commands name the hosts of vgroups
	Restored Level = 3 // blocks that brought their version have their place in the log in their key
	Trash    Level = 4 // dropped databases and tables are kept for a while
	Balanced Level = 5 // moves of vgroups, labels of dnodes, a drained machine
	Files    Level = 6 // rows in files of their own, rows in parts, DELETE, ALTER TABLE, a KEEP that changes
	Piped    Level = 7 // pipes between clusters
)

// Newest is what this program has.
const Newest = Piped

// Most is the highest level that fits into a hello of the wire format.
const Most Level = 127

// Has reports whether everybody with level l can read what came with feature.
func (l Level) Has(feature Level) bool { return l >= feature }

// Of is the level that whoever reads v needs: the highest of the fields that are in use.
// A field that came later says so: `level:"1"`.
func Of(v any) Level { return of(reflect.ValueOf(v)) }

func of(v reflect.Value) (needs Level) {
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		if !v.IsNil() {
			return of(v.Elem())
		}
	case reflect.Slice, reflect.Array:
		if leaf(v.Type().Elem()) {
			return Base
		}
		for i := range v.Len() {
			needs = max(needs, of(v.Index(i)))
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if f := v.Field(i); !f.IsZero() {
				needs = max(needs, OfField(v.Type().Field(i)), of(f))
			}
		}
	}
	return needs
}

// leaf reports whether values of a type have no fields.
func leaf(t reflect.Type) bool { return t.Kind() <= reflect.Complex128 || t.Kind() == reflect.String }

// OfField is the level of a field, by its tag.
func OfField(f reflect.StructField) Level {
	tag, ok := f.Tag.Lookup("level")
	if !ok {
		return Base
	}
	n, err := strconv.ParseUint(tag, 10, 8)
	if err != nil {
		panic("level: field " + f.Name + " has the level " + tag) // a test has seen every field
	}
	return Level(n)
}
