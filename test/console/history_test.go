package console

import (
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// history returns the last hour, as the page receives it.
func (p tab) history() (h client.History) {
	p.t.Helper()
	must(p.t, p.MustEval(`async () => (await import('./assets/api.js')).get('history').catch(() => ({}))`).Unmarshal(&h))
	return h
}

// peaks returns the values of a series, with -1 for a gap.
func peaks(h client.History, metric string, dnode uint32) (values []float32) {
	for _, s := range h.Series {
		if s.Metric != metric || s.Dnode != dnode {
			continue
		}
		for _, v := range s.Max {
			if v == nil {
				v = new(float32(-1))
			}
			values = append(values, *v)
		}
	}
	return values
}

func TestHistoryAndName(t *testing.T) {
	t.Parallel()
	const name = `<b>Köln</b> "North"`
	c := programs.NewCluster(t, 2, "clusterName first").Start()
	programs.Query(t, c.Client, "CREATE DATABASE plant REPLICA 2")
	programs.Query(t, c.Client, createMeters)
	keepWriting(t, c.Client)
	c.AwaitHealthy()
	master := c.Master("plant")
	survivor, dnode := c.Hosts[1-master], uint32(2-master)
	p := open(t, survivor.HTTP).logIn("root", "taosdata")
	p.expect("h1", "first")
	programs.Query(t, c.Client, "ALTER CLUSTER NAME '"+name+"'")
	p.expect("h1", name)
	p.expect("head title", name)
	p.press("History")
	p.expect(".u-legend", "dnode 1", "dnode 2", "%", " MB")

	// The lag starts at zero with the failover, and then grows with the time.
	inSync := time.Now()
	c.AwaitHealthy()
	c.Hosts[master].StopWith(syscall.SIGKILL)
	killed := time.Now()
	programs.AwaitAfter(t, time.Minute, "the lag grows", func() (bool, string) {
		h, grown := p.history(), false
		for i, lag := range peaks(h, "one_copy_seconds", dnode) {
			if time.UnixMilli(h.Times[i]).Before(killed) {
				continue
			}
			if limit := time.Since(inSync).Seconds(); float64(lag) > limit {
				t.Fatalf("the lag is %v s, but the pair was in sync %.1f s ago", lag, limit)
			}
			grown = grown || lag > 2
		}
		return grown, ""
	})
	p.expect("main", "HOST_OFFLINE", "still raised")
	p.press("Overview")
	p.expect("main", p.history().Failovers[0].LastContact.UTC().Format(time.DateTime)+": the process of", "took over after")
	offlineSince := p.MustElementR(".alarm h3", "HOST_OFFLINE").MustText()

	// The survivor is killed too, and returns without a master.
	before := p.history()
	survivor.StopWith(syscall.SIGKILL)
	p.load(c.Arbitrator.HTTP)
	p.MustElement("#filter").MustInput("kÖLN")
	p.expect("tbody", name, "offline")
	p.capture("fleet-named")
	c.Arbitrator.StopWith(syscall.SIGKILL)
	survivor.Start()
	p.load(survivor.HTTP)
	p.press("History")
	p.expect("main", "Not serving", "HOST_OFFLINE", "until this host stopped")
	programs.AwaitAfter(t, time.Minute, "a gap separates the old samples from new ones", func() (bool, string) {
		h := p.history()
		memory := peaks(h, "memory_bytes", dnode)
		gap := slices.Index(memory, -1)
		return gap > 0 && gap < len(memory)-1 && h.Times[0] == before.Times[0], ""
	})
	if lags := peaks(p.history(), "one_copy_seconds", dnode); lags[len(lags)-1] != -1 {
		t.Errorf("the lag is unknown without a master, but the chart shows %v", lags)
	}
	p.press("Mean")
	p.expect("main", "mean of 5 s")
	p.capture("history-restarted")
	p.press("30 days")
	p.expect("main", "60 min", "HOST_OFFLINE")
	p.reload()
	p.expect("main", "60 min", "HOST_OFFLINE")
	p.MustEval(`() => document.querySelector('.past-alarms button').click()`)
	p.expect("main", "mean of 5 s")
	p.press("Earlier")
	p.expect("main", "recorded too little", "has raised none")
	p.press("Now")
	p.MustSetViewport(375, 700, 1, false)
	p.expect("main", "HOST_OFFLINE")
	p.capture("phone-history-restarted")

	// No process saw the whole outage, but the survivor has noted when it last had a master.
	c.Arbitrator.Start()
	p.expect("tbody", "had just started")
	p.captureSizes("history-full-outage")
	p.press("Overview")
	p.expect("main", "there was no master for")
	p.expect(".alarm h3", offlineSince)
	p.captureSizes("full-outage")
}
