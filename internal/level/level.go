// Package level defines feature levels, which let hosts of two versions share a
// cluster during a rolling upgrade. A program supports all levels up to Newest.
// The level of a cluster is meta.View.Level; docs/internals/decisions/0010-feature-levels.md
// describes how it rises.
package level

import (
	"reflect"
	"strconv"
)

// A Level identifies a feature and includes all earlier features. A program's level is Newest. A
// cluster's level is supported by all of its hosts.
type Level uint8

// The levels. Every new log entry, command, field,
// message or file format that older programs cannot read gets the next number.
// Code that writes it checks the cluster's level first:
//
//	if view.Level.Has(level.X) { ...
const (
	None    Level = 0 // no requirement; also the level of a cluster before its bootstrap
	Third   Level = 3 // the oldest data that this program reads
	Fourth  Level = 4 // among others, settings from the files of all hosts, and HELD_AVG in streams
	Fifth   Level = 5 // among others, alarms on values, and the stored names of the cluster
	Sixth   Level = 6 // everything in release 0.7.0
	Seventh Level = 7 // everything in release 0.8.0
	Eighth  Level = 8 // everything in release 0.9.0
)

// Newest is the highest level that this program supports.
const Newest = Eighth

// OldestPeer is the level of the oldest program that this one connects to: the previous release.
// An earlier release with the same level cannot be told from it, and is therefore not refused.
const OldestPeer = Seventh

// OldestData is the level of the oldest data directory or backup that this program reads.
// Unlike OldestPeer, it does not rise with a release, because a backup must stay readable for years.
const OldestData = Third

// Max is the highest level that the handshake between hosts can encode.
const Max Level = 127

// Has reports whether level l includes feature.
func (l Level) Has(feature Level) bool { return l >= feature }

// IsRetired reports whether l is the level of a release whose data this program cannot read.
func (l Level) IsRetired() bool { return l != None && l < OldestData }

// Of returns the level that is needed to read v: the highest level of its non-zero fields. A field
// declares its level with a struct tag such as `level:"4"`. Of does not look inside maps.
func Of(v any) Level { return of(reflect.ValueOf(v)) }

func of(v reflect.Value) (required Level) {
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		if !v.IsNil() {
			return of(v.Elem())
		}
	case reflect.Slice, reflect.Array:
		if isLeaf(v.Type().Elem()) {
			return None
		}
		for i := range v.Len() {
			required = max(required, of(v.Index(i)))
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if f := v.Field(i); !f.IsZero() {
				required = max(required, OfField(v.Type().Field(i)), of(f))
			}
		}
	}
	return required
}

// isLeaf reports whether values of a type have no fields.
func isLeaf(t reflect.Type) bool { return t.Kind() <= reflect.Complex128 || t.Kind() == reflect.String }

// OfField returns the level in the tag of f, or None. It panics if the tag is malformed.
func OfField(f reflect.StructField) Level {
	tag, ok := f.Tag.Lookup("level")
	if !ok {
		return None
	}
	n, err := strconv.ParseUint(tag, 10, 8)
	if err != nil {
		panic("level: field " + f.Name + " has the invalid level tag " + tag) // a test checks every field
	}
	return Level(n)
}
