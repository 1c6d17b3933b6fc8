package mnode

import (
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// maxSinkURL has room for a scheme and an end point.
const maxSinkURL = len("https://") + maxEndPoint

// KnownSink is what a sink has said of itself. With it a pipe outlives the hosts that it was given.
type KnownSink struct {
	Cluster id.Cluster
	URLs    map[id.Host]string `json:",omitempty"` // by its dnodes; replaced, never changed
}

// Equal reports whether two say the same.
func (k KnownSink) Equal(o KnownSink) bool {
	return k.Cluster == o.Cluster && maps.Equal(k.URLs, o.URLs)
}

// Bounded is as much of it as a View keeps.
func (k KnownSink) Bounded() KnownSink {
	urls := map[id.Host]string{}
	for _, n := range slices.Sorted(maps.Keys(k.URLs)) {
		if len(urls) < maxSinkHosts && len(k.URLs[n]) <= maxSinkURL {
			urls[n] = k.URLs[n]
		}
	}
	if len(urls) == 0 {
		urls = nil // as after a snapshot
	}
	return KnownSink{k.Cluster, urls}
}

// LearnSink notes it, unless the pipe has been given other hosts than Given meanwhile.
type LearnSink struct {
	Name  string
	Given []string
	Known KnownSink
}

func (c LearnSink) apply(v *View, _ time.Time) Result {
	return v.changePipe(c.Name, func(p *Pipe) {
		if slices.Equal(p.Sink.URLs, c.Given) {
			p.Known = c.Known.Bounded()
		}
	})
}
