package console

import (
	"flag"
	"fmt"
	"testing"
	"time"

	"github.com/go-rod/rod/lib/proto"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

var costVgroups = flag.Int("cost-vgroups", 0, "run TestMeasureCost with this many vgroups")

// TestMeasureCost is a benchmark: it prints the CPU time that each open page costs.
//
// The host's share would vanish in the variation of its idle load. The benchmark therefore records the
// requests of a page, and replays them many times without pauses. The result includes the idle load
// during the replay, so it is an upper bound.
func TestMeasureCost(t *testing.T) {
	if *costVgroups == 0 {
		t.Skip("a benchmark; needs -cost-vgroups")
	}
	const window, replays = 30 * time.Second, 30
	c := programs.NewCluster(t, 2).Start()
	for i := range 10 {
		programs.Query(t, c.Client, fmt.Sprintf("CREATE DATABASE d%d REPLICA 2 VGROUPS %d", i, *costVgroups/10))
	}
	c.AwaitHealthy()
	p := open(t, c.Hosts[0].HTTP).logIn("root", "taosdata")
	p.MustEval(`() => {
		Object.assign(window, { requests: [], send: fetch });
		window.fetch = (path, options) => (requests.push([path, { ...options, signal: null }]), send(path, options));
	}`)
	hostSeconds := func() float64 {
		used, err := rig.ProcessCPUTime(c.Hosts[0].Cmd.Process.Pid)
		must(t, err)
		return used.Seconds()
	}
	browserSeconds := func() (sum float64) {
		info, err := proto.SystemInfoGetProcessInfo{}.Call(p.Browser())
		must(t, err)
		for _, process := range info.ProcessInfo {
			sum += process.CPUTime
		}
		return sum
	}
	for _, page := range []string{"Overview", "History", "Data", "Query", "Operations"} {
		p.press(page)
		time.Sleep(7 * time.Second) // excludes the loading of the page
		p.MustEval(`() => { requests.length = 0 }`)
		browser := -browserSeconds()
		time.Sleep(window)
		browser += browserSeconds()
		host := -hostSeconds()
		p.MustEval(`async (n) => {
			for (const request of Array(n).fill(requests).flat()) await (await send(...request)).text();
		}`, replays)
		host += hostSeconds()
		fmt.Printf("%-10s host %.2f%%, browser %.2f%% of a core\n", page, 100*host/replays/window.Seconds(), 100*browser/window.Seconds())
	}
}
