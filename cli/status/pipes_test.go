package status

import (
	"fmt"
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
	p.printIncoming([]client.IncomingDatabase{
		{Database: "plant", From: "b2:6030", State: client.SourceConnected, LastContact: p.at.Add(-time.Second), LagSeconds: new(int64(1)), Bytes: 1_500_000},
		{Database: "gone", State: client.SourceLate, LastContact: p.at.Add(-7 * 24 * time.Hour)},
	})
	var sites []client.IncomingDatabase
	for i := range int64(200) {
		sites = append(sites, client.IncomingDatabase{
			Database: fmt.Sprint("plant_ship", i), From: "a:6030", State: client.SourceConnected, IntervalSeconds: 60,
			LastContact: p.at.Add(-time.Minute), LagSeconds: new(int64(60)), Bytes: 12_000_000,
		})
	}
	sites[2] = client.IncomingDatabase{Database: "plant_ship50", State: client.SourceLate, IntervalSeconds: 60}
	sites[0] = client.IncomingDatabase{Database: "plant_ship70", State: client.SourceSilent, IntervalSeconds: 60, LastContact: p.at.Add(-2 * 7 * 24 * time.Hour)}
	sites[1].Health = client.SiteHealth{Version: "0.7.0", Level: "warning", Alarms: []string{"HOST_OFFLINE", "ROLLUP_FAILING"}}
	sites[3].Health = client.SiteHealth{Version: "0.7.0", Level: "ok"}
	p.printIncoming(sites)
	golden.Check(t, "pipes.golden", []byte(p.String()))
}
