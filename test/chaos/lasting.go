package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/status"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// lastingScenario checks the product's own monitoring under conditions that last for a whole round.
//
// The promise: once a host has reported OK for promisePeriod, any one machine may be destroyed.
// Service continues, and no acknowledged row is lost.
//
// The converse: under mild conditions and any load, both hosts report OK and stay in sync.
type lastingScenario struct {
	pair
	hotWriter  hotWriter
	verdicts   map[verdict]int // number of rounds
	mildRounds int
	healed     time.Time // end of the previous round
}

var lastingSetup = setup{
	hosts: pair{}.serving(), vgroups: 2, delays: steadyDelays, keepsWAL: true,
	newScenario: func(cl *cluster) scenario {
		cl.load.client.Timeout = slowAttemptTimeout
		return &lastingScenario{pair: pair{cl}, hotWriter: hotWriter{load: cl.load}, verdicts: map[verdict]int{}}
	},
}

const (
	promisePeriod = 30 * time.Second
	// pauseRecovery is how long a resumed machine still counts as the one failure that a pair tolerates.
	pauseRecovery = 3 * time.Second
	// settleTime is how long a healthy pair may take to return to sync after the initial pause.
	settleTime = 10 * time.Second
	// minSyncPercent is the share of polls that must show mode sync under mild conditions. It is
	// below 100 because the test machine adds pauses of its own.
	minSyncPercent = 90
	// alarmLinger is how long the alarm for a flapping state may outlast that state.
	alarmLinger = 30 * time.Second

	warningPeriod      = 10 * time.Second // a warning of both hosts for this long ends a round
	watchTimeout       = time.Minute
	monitorInterval    = 250 * time.Millisecond
	slowAttemptTimeout = 5 * time.Second // replaces attemptTimeout, because slow service is still service
)

// verdict summarizes what monitoring reported in one round.
type verdict string

const (
	lastingOK      verdict = "OK"
	lastingWarning verdict = "warning"
	undecided      verdict = "undecided"
)

// lastingRound is the state of one round. One goroutine owns it, and injects the periodic pauses
// between its polls. A pause therefore never overlaps the destruction of a machine.
type lastingRound struct {
	*lastingScenario
	*conditions
	machines map[role]string
	resumed  time.Time // end of the latest pause, or start of the conditions
}

func (s *lastingScenario) injectFaults(ctx context.Context, n int) (string, error) {
	roundSeed := seed + uint64(n)
	r := &lastingRound{lastingScenario: s, conditions: drawConditions(roundSeed)}
	description := fmt.Sprintf("TEST_SEED=%d (%v)", roundSeed, r.conditions)
	if err := r.prepare(ctx); err != nil {
		return description, err
	}
	logf("%s; the master is %s", description, r.machines[masterRole])
	v, err := r.runUnderConditions(ctx)
	if err != nil {
		return description, err
	}
	s.verdicts[v]++
	if r.mild() {
		s.mildRounds++
	}
	err = s.awaitOK(ctx)
	s.healed = time.Now()
	return fmt.Sprintf("%s: %s", description, v), err
}

// prepare waits for a healthy pair, assigns the roles, and sets the write rate.
func (r *lastingRound) prepare(ctx context.Context) error {
	if err := r.awaitWrites(ctx); err != nil { // even a round without load has rows to lose
		return err
	}
	r.stopClients()
	if r.mild() && r.initialPause { // soon after other faults, the pause rightly counts as their return
		sleep(ctx, time.Until(r.healed.Add(alarmLinger+settleTime/2)))
	}
	if err := errors.Join(r.hotWriter.recreateTables(ctx, r.Rig, rig.A), r.awaitOK(ctx)); err != nil {
		return err
	}
	l, err := r.layoutAt(ctx, rig.A)
	if err != nil {
		return err
	}
	master, follower := rig.A, rig.B
	if l.master == rig.B {
		master, follower = follower, master
	}
	r.machines = map[role]string{masterRole: master, followerRole: follower, arbitratorRole: rig.Arbitrator}
	r.load.delays = r.rate.delays
	switch {
	case r.rate.largeRows:
		r.startClients(ctx, r.hotWriter.run)
	case !r.rate.idle:
		r.startClients(ctx)
	}
	return nil
}

// runUnderConditions imposes the conditions, checks the promise, and heals everything.
func (r *lastingRound) runUnderConditions(ctx context.Context) (v verdict, err error) {
	defer func() { err = errors.Join(err, r.RestoreLines()) }()
	for d, line := range r.lines {
		if err := r.Degrade(r.machines[d.from], []string{r.machines[d.to]}, line); err != nil {
			return "", err
		}
	}
	for machine, delay := range r.syncTimes {
		restore, err := r.SlowSyncs(r.machines[machine], delay)
		if err != nil {
			return "", err
		}
		defer restore()
	}
	r.resumed = time.Now()
	if r.initialPause {
		if err := r.pauseMachine(ctx, followerRole, initialPauseLength); err != nil {
			return "", err
		}
	}
	if v, err = r.watch(ctx); err != nil {
		return "", err
	}
	if v == lastingOK {
		return v, r.destroyAndCheck(ctx)
	}
	r.endIdleness(ctx)
	return v, nil
}

// endIdleness starts the clients of a round without load, because the remaining checks need them.
func (r *lastingRound) endIdleness(ctx context.Context) {
	if r.rate.idle {
		r.startClients(ctx)
	}
}

// watch polls the monitoring of both hosts until there is a verdict. It returns lastingOK at a
// moment when the victim may be destroyed, and an error if the converse is violated.
func (r *lastingRound) watch(ctx context.Context) (verdict, error) {
	began := time.Now()
	lastOK := began // of any host
	lastWarning := map[string]time.Time{rig.A: began, rig.B: began}
	previous := map[string]status.Verdict{}
	var modes modeCounts
	for range loop.Every(ctx, monitorInterval) {
		for _, host := range r.serving() {
			v, output := r.Monitor(ctx, host)
			if v != previous[host] {
				logf("%s reports %s", host, output)
				previous[host] = v
			}
			if r.mild() && time.Since(began) > settleTime {
				if v != status.OK {
					return "", fmt.Errorf("the conditions are mild, but %s reports %s", host, output)
				}
				if err := modes.poll(ctx, r.cluster, host); err != nil {
					return "", err
				}
			}
			if v != status.OK {
				lastWarning[host] = time.Now()
				continue
			}
			lastOK = time.Now()
			if time.Since(lastWarning[host]) >= promisePeriod && r.mayDestroy() {
				logf("%s has reported OK for %v", host, promisePeriod)
				return lastingOK, modes.check()
			}
		}
		switch {
		case time.Since(lastOK) > warningPeriod && !r.mild():
			return lastingWarning, nil
		case time.Since(began) > watchTimeout:
			return undecided, nil
		}
		if err := r.pauseIfDue(ctx); err != nil {
			return "", err
		}
	}
	return "", ctx.Err()
}

// mayDestroy reports whether the loss of the victim would be the only failure.
func (r *lastingRound) mayDestroy() bool {
	return r.victim == r.pauses.machine || time.Since(r.resumed) >= pauseRecovery
}

func (r *lastingRound) pauseIfDue(ctx context.Context) error {
	due := r.pauses.length > 0 && time.Since(r.resumed) >= r.pauses.gap
	if !due || !r.Running(r.machines[r.pauses.machine]) {
		return nil
	}
	return r.pauseMachine(ctx, r.pauses.machine, r.pauses.length)
}

func (r *lastingRound) pauseMachine(ctx context.Context, machine role, length time.Duration) error {
	if err := r.Freeze(r.machines[machine]); err != nil {
		return err
	}
	sleep(ctx, length)
	r.resumed = time.Now()
	return r.Thaw(r.machines[machine])
}

// destroyAndCheck destroys the victim, checks the survivors, and restarts the victim.
func (r *lastingRound) destroyAndCheck(ctx context.Context) error {
	victim := r.machines[r.victim]
	logf("destroying %s (%s)", victim, r.victim)
	if err := r.Cut(victim); err != nil { // first, so that its peers see no connection close
		return err
	}
	destroyed := time.Now()
	powerOn, err := powerCut(victim)(r.cluster)
	if err != nil {
		return err
	}
	r.faults++
	r.kinds[string(r.victim)]++
	r.endIdleness(ctx)
	writesProgress := r.writesProgress()
	err = await(ctx, recoveryTimeout, func() error {
		if err := errors.Join(r.pauseIfDue(ctx), writesProgress()); err != nil {
			return err
		}
		return forEach(without(r.serving(), victim), func(host string) error { return r.checkSurvivor(ctx, host) })
	})
	if err != nil {
		return fmt.Errorf("monitoring reported OK, but the pair did not survive the loss of %s (%s): %w", victim, r.victim, err)
	}
	logf("the survivors passed their checks after %.1f s", time.Since(destroyed).Seconds())
	return errors.Join(r.Plug(victim), powerOn())
}

// checkSurvivor checks that a host accepts a row of several packets, and returns all acknowledged
// rows. A lost row stays missing, because writers never repeat an acknowledged row.
func (s *lastingScenario) checkSurvivor(ctx context.Context, host string) error {
	c := s.load.longTimeoutClient()
	if _, err := query(ctx, c, s.EndPoint(host), hotInsert(0, 0)); err != nil {
		return fmt.Errorf("write a large row at %s: %w", host, err)
	}
	for _, w := range s.load.writers {
		acked := w.acked.Load()
		rows, err := query(ctx, c, s.EndPoint(host), fmt.Sprintf("SELECT COUNT(*) AS n FROM %s WHERE ts < %d", w.table, firstRow+acked))
		if err != nil {
			return fmt.Errorf("read %s at %s: %w", w.table, host, err)
		}
		if len(rows) != 1 || rows[0]["n"] != strconv.FormatInt(acked, 10) {
			s.load.report(fmt.Errorf("%s at %s: %s: %v read, %d acknowledged", w.table, host, msgWrongCount, rows, acked))
		}
	}
	return nil
}

// awaitOK waits until both hosts of a healed pair report OK.
func (s *lastingScenario) awaitOK(ctx context.Context) error {
	return await(ctx, recoveryTimeout+alarmLinger, func() error {
		return forEach(s.serving(), func(host string) error {
			if v, output := s.Monitor(ctx, host); v != status.OK {
				return fmt.Errorf("there is no fault, but %s reports %s", host, output)
			}
			return nil
		})
	})
}

func (s *lastingScenario) vacuous() error {
	if s.mildRounds == 0 || s.verdicts[lastingOK] == 0 || s.verdicts[lastingWarning] == 0 {
		return errors.New("vacuous: wanted a mild round, a destroyed machine and a lasting warning")
	}
	return nil
}

func (s *lastingScenario) summary() {
	s.pair.summary()
	fmt.Printf("%d rounds reported OK and lost a machine (%d of them mild), %d had a lasting warning, %d were undecided\n",
		s.verdicts[lastingOK], s.mildRounds, s.verdicts[lastingWarning], s.verdicts[undecided])
}

// modeCounts counts how often the hosts have reported all permanent vgroups in sync. The mode of
// the whole cluster would include the databases that clients are creating at that moment.
type modeCounts struct{ polls, inSync int }

func (m *modeCounts) poll(ctx context.Context, cl *cluster, host string) error {
	l, err := cl.layoutAt(ctx, host)
	if err != nil {
		return fmt.Errorf("read the modes at %s: %w", host, err)
	}
	m.polls++
	if len(l.where(func(g group) bool { return !g.healthy })) == 0 {
		m.inSync++
	}
	return nil
}

func (m *modeCounts) check() error {
	if 100*m.inSync < minSyncPercent*m.polls {
		return fmt.Errorf("the conditions are mild, but only %d of %d polls showed mode sync", m.inSync, m.polls)
	}
	return nil
}
