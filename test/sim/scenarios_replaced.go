package main

// replacedChaos puts an empty arbitrator at the address of the enrolled one, during random faults. It must get no
// vote while it is foreign (R57). The operator then accepts it, or gives it the key, and the faults continue. Afterwards
// the pair must survive the loss of a data host.
func replacedChaos(cl *cluster) {
	cl.setUpPlanned("W")
	if cl.chance(0.5) {
		cl.startClients(3)
	}
	c, m, a := &chaos{cluster: cl}, cl.master, cl.arb()
	enrolled := a.uuid
	c.injectFaults(cl.between(sec, 4*sec))
	cl.wipeAndRestartWitness()
	c.injectFaults(cl.between(3*sec, 6*sec))
	cl.heal()
	cl.wantService(3 * sec)

	lost := c.randomHost()
	lost.powerOff()
	cl.run(noiseGap) // writes in flight complete
	cl.wantNoAcks(3 * sec)
	if m.view.Arbitrator.UUID != enrolled || len(a.enrolled) > 0 {
		cl.fail("R57", "the foreign arbitrator %s was enrolled", a.uuid.Short())
	}
	lost.start()
	cl.wantService(3 * sec)

	if m.keyed = cl.chance(0.5); !m.keyed {
		m.mustApply(m.responseOf(a).Accept(m.view))
	}
	c.injectFaults(cl.between(3*sec, 6*sec))
	cl.heal()
	cl.wantService(2 * sec)
	m.wantWitnesses()
	c.randomHost().powerOff()
	cl.run(noiseGap)
	cl.wantService(2 * sec)
}
