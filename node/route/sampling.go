package route

import (
	"encoding/binary"
	"math"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
)

// Sampling asks a leader for one point in each time window of a table, in place of the table's rows.
// Package node/query/samples computes the points.
type Sampling struct {
	// Tables are the sorted names of the child tables to read.
	Tables []string
	// The windows end at First, First+Step and so on, up to Last. These are milliseconds since 1970.
	First, Last, Step int64
	// Range is the length of a window, which includes its end and excludes its start.
	Range time.Duration
	// Function is the PromQL function that computes the point at the end of a window from its samples.
	// If it is empty, the point is the window's last sample.
	Function string
	Argument float64       // the scalar argument of Function, if it has one
	Offset   time.Duration // Function is evaluated this long after the end of its window
}

// MaxSampledTables bounds Sampling.Tables.
const MaxSampledTables = 2048

// maxSamplingMillis bounds the times of a Sampling, so that their sums cannot overflow.
const maxSamplingMillis = 1 << 60

// Valid reports whether a leader accepts the windows of s.
func (s *Sampling) Valid() bool {
	inRange := min(s.First, s.Last) >= -maxSamplingMillis && max(s.First, s.Last, s.Step) <= maxSamplingMillis
	return inRange && s.Step > 0 && s.Range >= 0
}

// In returns s with only the tables that belong to g, which is one of a database's groups.
func (s Sampling) In(g id.Group, groups []id.Group) *Sampling {
	s.Tables = slices.DeleteFunc(slices.Clone(s.Tables), func(name string) bool { return ShardOf(name, groups) != g })
	return &s
}

// appendSampling appends s.
//
//	sampling = first:8 last:8 step:8 range:8 offset:8 argument:8 function count:uvarint table*
func appendSampling(b []byte, s *Sampling) []byte {
	for _, n := range []int64{s.First, s.Last, s.Step, int64(s.Range), int64(s.Offset)} {
		b = binary.LittleEndian.AppendUint64(b, uint64(n))
	}
	b = binary.LittleEndian.AppendUint64(b, math.Float64bits(s.Argument))
	b = unpack.AppendPrefixed(b, s.Function)
	b = binary.AppendUvarint(b, uint64(len(s.Tables)))
	for _, name := range s.Tables {
		b = unpack.AppendPrefixed(b, name)
	}
	return b
}

func (r *Reader) sampling() *Sampling {
	s := &Sampling{
		First: int64(r.Uint64()), Last: int64(r.Uint64()), Step: int64(r.Uint64()),
		Range: time.Duration(r.Uint64()), Offset: time.Duration(r.Uint64()),
		Argument: math.Float64frombits(r.Uint64()), Function: r.Text(MaxNameBytes),
	}
	s.Tables = make([]string, r.UpTo(MaxSampledTables))
	for i := range s.Tables {
		s.Tables[i] = r.Text(MaxNameBytes)
	}
	if !s.Valid() || !slices.IsSorted(s.Tables) {
		r.Reject("sampling")
	}
	return s
}
