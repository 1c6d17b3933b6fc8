package status

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/cli/screen"
)

func (p *page) pipes(list []client.Pipe) {
	if len(list) == 0 {
		return
	}
	rows := [][]string{{"pipe", "to", "state", "status", "diff", "runway"}}
	for _, x := range list {
		state, runway := x.State, "-"
		if x.Refusals > 0 {
			state += " " + x.Refused()
		}
		if x.RunwaySeconds != nil {
			runway = screen.Span(time.Duration(*x.RunwaySeconds) * time.Second)
		}
		rows = append(rows, []string{x.Name, strings.TrimPrefix(some(x.Sink, 1), "http://"), state, x.Status, fmt.Sprint(x.Diff), runway})
	}
	p.Table(rows)
	for _, x := range list {
		if x.Note != "" {
			p.Wrapped("  ", x.Name+": "+x.Note)
		}
	}
}

// sourcesFor is how long a silent pipe into this cluster is shown: nobody tells a sink that one was dropped.
const sourcesFor = 7 * 24 * time.Hour

// sources has a row for each pipe. The streams of one follow each other in the list.
func (p *page) sources(list []client.PipeSource) {
	rows := [][]string{{"pipe into here", "from", "streams connected", "last delivery"}}
	for len(list) > 0 {
		newest, connected := list[0], 0
		for ; len(list) > 0 && list[0].Pipe == newest.Pipe && list[0].Cluster == newest.Cluster; list = list[1:] {
			if list[0].Delivered.After(newest.Delivered) {
				newest = list[0]
			}
			if list[0].Connected {
				connected++
			}
		}
		if ago := max(0, p.at.Sub(newest.Delivered)); ago < sourcesFor || connected > 0 {
			rows = append(rows, []string{cmp.Or(newest.Pipe, "(unknown)"), newest.From, fmt.Sprint(connected), screen.Span(ago) + " ago"})
		}
	}
	if len(rows) > 1 {
		p.Table(rows)
	}
}
