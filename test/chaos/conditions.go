package main

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// role identifies a machine by its function at the start of a round.
type role string

const (
	masterRole     role = "master"
	followerRole   role = "follower"
	arbitratorRole role = "arbitrator"
)

var roles = []role{masterRole, followerRole, arbitratorRole}

// direction is one direction of a link.
type direction struct{ from, to role }

// writeRate is the load of a round.
type writeRate struct {
	name      string
	idle      bool // no client runs
	largeRows bool // a hotWriter runs too
	delays    clientDelays
}

var (
	steadyDelays = clientDelays{row: 10 * time.Millisecond, register: 500 * time.Millisecond, database: 5 * time.Second}
	writeRates   = []writeRate{
		{name: "no load", idle: true, delays: steadyDelays},
		{name: "light load", delays: clientDelays{row: time.Second, register: 10 * time.Second, database: time.Hour}},
		{name: "steady load", delays: steadyDelays},
		{name: "full load", largeRows: true, delays: pairSetup.delays},
	}
)

// conditions holds the random choices of one round of lastingScenario.
type conditions struct {
	rate         writeRate
	lines        map[direction]rig.Line
	syncTimes    map[role]time.Duration
	pauses       periodicPauses
	initialPause bool // of the follower
	victim       role // destroyed if monitoring reports OK
	descriptions []string
}

// periodicPauses describes a machine that is frozen repeatedly. The zero value means none.
type periodicPauses struct {
	machine     role
	length, gap time.Duration
}

const (
	initialPauseLength = 600 * time.Millisecond
	// mildDelay is the largest one-way delay with which a pair must report OK.
	mildDelay = 30 * time.Millisecond
)

// drawConditions returns the conditions of a seed. Most rounds get few, because any one warning
// would hide that the warning for another condition is missing.
func drawConditions(seed uint64) *conditions {
	random := rand.New(rand.NewPCG(seed, 1))
	c := &conditions{
		rate:         pick(random, writeRates),
		lines:        map[direction]rig.Line{},
		syncTimes:    map[role]time.Duration{},
		initialPause: random.IntN(2) == 0,
		victim:       pick(random, []role{masterRole, masterRole, followerRole, arbitratorRole}),
	}
	c.describe("%s", c.rate.name)
	kinds := []func(*rand.Rand){c.addDistance, c.addLatency, c.addBandwidth, c.addPacketLimit, c.addSyncTime, c.addPauses}
	count := pick(random, []int{0, 1, 1, 1, 1, 2, 2, 2, 3, 5})
	for range count {
		pick(random, kinds)(random)
	}
	if c.initialPause {
		c.describe("initial pause")
	}
	return c
}

// addDistance moves the follower away from both other machines.
func (c *conditions) addDistance(*rand.Rand) {
	for _, other := range []role{masterRole, arbitratorRole} {
		c.changeLines(func(l *rig.Line) { l.Delay = mildDelay }, direction{followerRole, other}, direction{other, followerRole})
	}
	c.describe("follower at %v RTT", 2*mildDelay)
}

func (c *conditions) addLatency(random *rand.Rand) {
	delay := pickMillis(random, 5, 30, 75, 150, 400)
	link := c.changeRandomLink(random, func(l *rig.Line) { l.Delay = delay })
	c.describe("%s delay %v", link, delay)
}

func (c *conditions) addBandwidth(random *rand.Rand) {
	kbits := pick(random, []int{64, 256, 1000, 10_000})
	link := c.changeRandomLink(random, func(l *rig.Line) { l.Kbits = kbits })
	c.describe("%s %d kbit/s", link, kbits)
}

func (c *conditions) addPacketLimit(random *rand.Rand) {
	limit := pick(random, []int{300, 576, 1400, 1492})
	link := c.changeRandomLink(random, func(l *rig.Line) { l.MaxPacketBytes = limit })
	c.describe("%s packets up to %d bytes", link, limit)
}

func (c *conditions) addSyncTime(random *rand.Rand) {
	machine := pick(random, roles)
	if machine == arbitratorRole {
		c.syncTimes[machine] = pickMillis(random, 50, 200, 400, 600, 1100, 2000)
	} else {
		c.syncTimes[machine] = pickMillis(random, 8, 35, 100, 300, 700)
	}
	c.describe("%s syncs in %v", machine, c.syncTimes[machine])
}

func (c *conditions) addPauses(random *rand.Rand) {
	if c.pauses.length > 0 {
		return
	}
	c.pauses = periodicPauses{
		machine: pick(random, roles),
		length:  pickMillis(random, 100, 350, 600, 1500),
		gap:     pauseRecovery + pickMillis(random, 1000, 4000, 9000),
	}
	c.describe("%s pauses for %v after every %v", c.pauses.machine, c.pauses.length, c.pauses.gap)
}

// changeRandomLink changes one direction of a random link or both, and returns their name.
func (c *conditions) changeRandomLink(random *rand.Rand, change func(*rig.Line)) string {
	order := random.Perm(len(roles))
	from, to := roles[order[0]], roles[order[1]]
	if random.IntN(2) == 0 {
		c.changeLines(change, direction{from, to})
		return fmt.Sprintf("%s>%s", from, to)
	}
	c.changeLines(change, direction{from, to}, direction{to, from})
	return fmt.Sprintf("%s-%s", from, to)
}

func (c *conditions) changeLines(change func(*rig.Line), directions ...direction) {
	for _, d := range directions {
		line := c.lines[d]
		change(&line)
		c.lines[d] = line
	}
}

// mild reports whether a pair under these conditions is healthy, and must therefore report OK.
func (c *conditions) mild() bool {
	for _, line := range c.lines {
		if line.Delay > mildDelay || line.Kbits > 0 || line.MaxPacketBytes > 0 {
			return false
		}
	}
	return len(c.syncTimes) == 0 && c.pauses.length == 0
}

func (c *conditions) describe(format string, args ...any) {
	c.descriptions = append(c.descriptions, fmt.Sprintf(format, args...))
}

func (c *conditions) String() string { return strings.Join(c.descriptions, ", ") }

func pickMillis(random *rand.Rand, millis ...int) time.Duration {
	return time.Duration(pick(random, millis)) * time.Millisecond
}
