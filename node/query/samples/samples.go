// Package samples reads a column as the time series of PromQL, and reduces each series to the points
// that a query needs. It runs on the leaders of the vgroups, so a query transfers and holds one point for
// each step, however many samples are stored.
//
// The samples of a table stream through a sliding window, which a [route.Sampling] defines:
//
//	samples   a  b  c  d  e        f  g
//	windows  (───────]
//	               (───────]  ...
//
// The point of a window is its last sample, or the result of a function such as rate. The functions are
// Prometheus's own, and receive the same samples as in its engine. quantile.go and rate.go have faster forms of four.
//
// Invariant: a point has the bits that the engine would compute. The sums in the summaries of blocks
// are rounded differently, so they are not used. Only blocks that lie in no window are skipped.
//
// The input has a timestamp, a numeric or BOOL value, and optionally the bits of a value that is not
// finite. Timestamps are truncated to milliseconds, and the last sample of a millisecond counts.
// The output has [Columns]. Times are in milliseconds since 1970, except where they are called timestamps.
package samples

import (
	"encoding/binary"
	"math"
	"time"

	"github.com/prometheus/prometheus/promql"

	"github.com/tarbitrator/tarbitrator/internal/alloc"
	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/node/query/exec"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

const (
	pointBytes   = 16 // the time and the bits of the value, little-endian
	maxRowPoints = 4096
)

// Columns are those of the output. A row has the name of a table and some of its points, for AppendPoints.
// The rows of a table are in time order.
var Columns = []col.Column{
	{Name: "tbname", Type: col.TypeVarchar, Length: catalog.MaxNameBytes},
	{Name: "points", Type: col.TypeVarBinary, Length: maxRowPoints * pointBytes},
}

func appendEncoded(b []byte, p promql.FPoint) []byte {
	b = binary.LittleEndian.AppendUint64(b, uint64(p.T))
	return binary.LittleEndian.AppendUint64(b, math.Float64bits(p.F))
}

// AppendPoints appends the points of an output row to the earlier ones of its table, which come from m.
// It omits a sample that is the last one of windows in two pages.
func AppendPoints(m *alloc.Allocator, points []promql.FPoint, encoded []byte) []promql.FPoint {
	points = alloc.Grow(m, points, len(encoded)/pointBytes)
	for ; len(encoded) >= pointBytes; encoded = encoded[pointBytes:] {
		t := int64(binary.LittleEndian.Uint64(encoded))
		if len(points) == 0 || t > points[len(points)-1].T {
			points = append(points, promql.FPoint{T: t, F: math.Float64frombits(binary.LittleEndian.Uint64(encoded[8:]))})
		}
	}
	return points
}

// All returns the Sampling whose points are all samples in a time range, which includes both ends.
func All(from, to int64) route.Sampling {
	return route.Sampling{First: clamp(from), Last: clamp(to), Step: 1, Range: time.Millisecond}
}

// MaxMillis bounds the times that can be read, so that their timestamps in nanoseconds do not overflow.
const MaxMillis = 9e12

func clamp(millis int64) int64 { return min(max(millis, -MaxMillis), MaxMillis) }

// Timestamp returns the first timestamp of a millisecond.
func Timestamp(millis int64, p col.Precision) int64 { return p.Of(time.UnixMilli(clamp(millis))) }

// Attach makes the leaf of a super table return the points of s.Tables in place of its rows. It allocates from m.
func Attach(m *alloc.Allocator, leaf *exec.Leaf, s route.Sampling, p col.Precision) error {
	r, err := newReducer(m, leaf.Columns, s, p)
	if err != nil {
		return err
	}
	leaf.Names = s.Tables
	leaf.Reducer, leaf.Columns = r, Columns
	return nil
}
