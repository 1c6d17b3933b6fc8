package promapi

import (
	"sort"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql"
	"github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/chunkenc"
	"github.com/prometheus/prometheus/util/annotations"
)

// This file presents the series that have been read in the interfaces of Prometheus's storage.

// seriesSet implements storage.SeriesSet for a slice.
type seriesSet struct {
	series []promql.Series
	next   int
	// computed means that the points are the results of the function around the selector.
	computed bool
}

func (s *seriesSet) Next() bool {
	s.next++
	return s.next <= len(s.series)
}

func (s *seriesSet) At() storage.Series                { return (*floatSeries)(&s.series[s.next-1]) }
func (s *seriesSet) Err() error                        { return nil }
func (s *seriesSet) Warnings() annotations.Annotations { return nil }

// floatSeries implements storage.Series. Unlike promql.StorageSeries, it does not seek point by point.
type floatSeries promql.Series

func (s *floatSeries) Labels() labels.Labels { return s.Metric }

func (s *floatSeries) Iterator(chunkenc.Iterator) chunkenc.Iterator {
	return &floatIterator{Iterator: chunkenc.NewNopIterator(), points: s.Floats, at: -1}
}

type floatIterator struct {
	chunkenc.Iterator // for histograms, start timestamps and errors, of which there are none

	points []promql.FPoint
	at     int
}

func (it *floatIterator) At() (int64, float64) { return it.points[it.at].T, it.points[it.at].F }
func (it *floatIterator) AtT() int64           { return it.points[it.at].T }
func (it *floatIterator) AtST() int64          { return 0 }

func (it *floatIterator) Next() chunkenc.ValueType { return it.moveTo(it.at + 1) }

// unixMillis keeps go vet from taking Seek for a wrong implementation of io.Seeker.
type unixMillis = int64

func (it *floatIterator) Seek(t unixMillis) chunkenc.ValueType {
	from := max(it.at, 0)
	rest := it.points[from:]
	if len(rest) > 1 && rest[1].T >= t { // usually there is one point for each step
		rest = rest[:1]
	}
	return it.moveTo(from + sort.Search(len(rest), func(i int) bool { return rest[i].T >= t }))
}

func (it *floatIterator) moveTo(at int) chunkenc.ValueType {
	it.at = min(at, len(it.points))
	if it.at == len(it.points) {
		return chunkenc.ValNone
	}
	return chunkenc.ValFloat
}
