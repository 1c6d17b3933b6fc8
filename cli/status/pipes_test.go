package status

import (
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/golden"
)

func TestPipesOnTheScreen(t *testing.T) {
	p := &page{at: time.Date(2026, 12, 25, 12, 0, 0, 0, time.UTC)}
	p.printPipes([]client.Pipe{
		{Name: "ab", Sink: []string{"http://b1:6041", "http://b2:6041"}, PipeHealth: client.PipeHealth{State: client.PipeEnabled, Status: client.PipeRunning}},
		{Name: "ac", Sink: []string{"https://c:6041"}, PipeHealth: client.PipeHealth{
			State: client.PipeStopped, Status: client.PipeInterrupted, Refusals: 30, MaxRefusals: 30, Diff: 13, RunwaySeconds: new(int64(7200)), Note: "the disk is full",
		}},
	})
	p.printSources([]client.PipeSource{
		{Pipe: "ba", From: "b1:6030", Delivered: p.at.Add(-time.Minute), Connected: true},
		{Pipe: "ba", From: "b2:6030", Delivered: p.at.Add(-time.Second), Connected: true},
		{Pipe: "gone", Delivered: p.at.Add(-maxSourceIdle)},
	})
	golden.Check(t, "pipes.golden", []byte(p.String()))
}
