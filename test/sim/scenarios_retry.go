package main

import "github.com/tarbitrator/tarbitrator/vnode/dedup"

// retryScenarios covers clients that retry statements with an unknown outcome (R46), on hosts with
// skewed clocks.
func retryScenarios() []scenario {
	return []scenario{
		{"retries", pair(func(cl *cluster) { // leaders fail with requests in flight
			cl.startClients(4)
			for range 8 {
				cl.run(cl.between(100*ms, 800*ms))
				l := cl.leader()
				switch cl.pick(4) {
				case 0:
					l.kill()
				case 1:
					l.powerOff()
				case 2:
					cl.transfer()
				default:
					l.pause()
				}
				cl.run(cl.between(0, 1200*ms))
				cl.heal()
				cl.wantService(2500 * ms)
			}
		})},
		{"retries-late", pair(func(cl *cluster) { // each retry arrives just before or after its ID expires
			cl.load.interval = 200 * ms
			number := func(n int) statementID { return statementID{1, uint64(n)} }
			ask := func(n int) {
				cl.load.value++
				cl.leader().serve(cl.groups[0], &operation{register: scriptRegister, stmtID: number(n), value: cl.load.value}, func(bool, uint64) {})
			}
			const step = 200 * ms
			known := int(dedup.TTL / step)
			for n := 1; n < known+50; n++ {
				ask(n)
				if late := n - known + cl.pick(11) - 5; late > 0 {
					ask(late)
				}
				cl.run(step)
			}
		})},
		{"clocks-apart", pair(func(cl *cluster) { // clock jumps are the only fault
			cl.startClients(4)
			cl.markFault()
			for range 10 {
				h := cl.hosts[cl.pick(2)]
				h.skew = cl.between(-60*60*sec, 60*60*sec)
				cl.tracef("the clock of %s steps to %v", h.name, h.skew)
				cl.run(cl.between(50*ms, 500*ms))
			}
			cl.wantGap(noiseGap)
			cl.wantLeaderChanges(0)
			cl.transfer()
			cl.run(2 * sec)
			cl.wantGap(noiseGap)
			cl.wantLeaderChanges(1)
		})},
	}
}
