package influx

import (
	"bytes"
	"cmp"

	"github.com/tarbitrator/tarbitrator/node/schemaless"
)

// A Point says where a line would be stored.
type Point struct {
	Table   string // the name of its child table
	Time    int64  // in the unit of the line
	HasTime bool
	Fields  []schemaless.Field // with the escapes of the line
}

// ParsePoint parses the line at the start of data as WriteLines does, and returns its length including
// the newline. The line must not be empty or a comment. ParsePoint does not modify data.
func ParsePoint(data []byte) (_ Point, n int, err error) {
	p := parser{rest: bytes.Clone(data)}
	p.skipBlanks()
	if err := cmp.Or(p.parseLine(), p.rangeError()); err != nil {
		return Point{}, 0, err
	}
	series, err := parseSeries(string(p.key))
	if err != nil {
		return Point{}, 0, err
	}
	n = min(len(data)-len(p.rest)+len(newline), len(data))
	return Point{Table: series.Table, Time: p.time, HasTime: p.hasTime, Fields: p.fields}, n, nil
}
