package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// spaceScenario runs a pair with small disks under a flow of rows that are kept for a minute. Disk
// usage must not grow, and no row may expire early or remain long after its KEEP.
type spaceScenario struct {
	pair
	written []int64 // the first timestamp of each acknowledged statement, ascending
	used    []int64 // bytes used on the fuller disk after each round, once rows expire
}

const (
	flowDatabase = "flow"
	flowTables   = 4
	flowKeep     = time.Minute
	flowInterval = 400 * time.Millisecond // between statements: 1 MB/s, or seven disks an hour
	// maxExpiryDelay is how long a row may outlive KEEP in a healthy cluster. The expiry boundary
	// advances every five seconds.
	maxExpiryDelay = 10 * time.Second

	smallDiskMB = 512
	// maxDiskUsage is the most that a disk may hold after a round: 60 MB of live rows, 20 MB that
	// are about to be deleted, and ten WAL segments.
	maxDiskUsage = 160 << 20
	// maxDiskGrowth is how much the average usage in the last third of a run may exceed that in the
	// first. The other clients' rows do not expire and account for some of it.
	maxDiskGrowth = 24 << 20
)

var spaceSetup = setup{
	hosts: pair{}.serving(), vgroups: 2, diskMB: smallDiskMB,
	delays:      clientDelays{row: 500 * time.Millisecond, register: 200 * time.Millisecond, database: 5 * time.Second},
	newScenario: func(cl *cluster) scenario { return &spaceScenario{pair: pair{cl}} },
	statements: []string{
		fmt.Sprintf(createReplicated+" DURATION 1m KEEP %dm", flowDatabase, 2, flowKeep/time.Minute),
		"CREATE STABLE flow.s" + rig.BulkColumns + " TAGS (n INT)",
	},
}

func (r *spaceScenario) injectFaults(ctx context.Context, n int) (string, error) {
	flowing, stop := context.WithCancel(ctx)
	var writer sync.WaitGroup
	var stuck error
	writer.Go(func() { stuck = r.flow(flowing) })
	description, err := r.pair.injectFaults(ctx, n)
	stop()
	writer.Wait()
	return description, errors.Join(err, stuck)
}

// flow writes until ctx is done, and retries each statement until it is acknowledged. Timestamps
// follow the clock in even steps, so it catches up after faults and the checks between rounds.
func (r *spaceScenario) flow(ctx context.Context) error {
	for host := 0; ctx.Err() == nil; {
		first := time.Now().UnixMilli()
		if n := len(r.written); n > 0 {
			first = max(r.written[n-1]+flowInterval.Milliseconds(), first-flowKeep.Milliseconds()/4)
		}
		sleep(ctx, time.Until(time.UnixMilli(first)))
		statement := rig.BulkInsert(fmt.Sprintf("flow.t%d USING flow.s TAGS (0)", len(r.written)%flowTables), first)
		err := await(context.WithoutCancel(ctx), flowKeep+lateWriteTimeout, func() error {
			body, err := rig.PostSQL(context.WithoutCancel(ctx), r.load.client, r.load.endPoint(host), statement)
			if strings.HasPrefix(body, successPrefix) || time.Since(time.UnixMilli(first+rig.BulkRows)) > flowKeep { // stored, or expired by now
				return nil
			}
			r.load.countError(body)
			host++
			return errors.Join(err, errors.New(body))
		})
		if err != nil {
			return fmt.Errorf("write rows that expire: %w", err)
		}
		r.written = append(r.written, first)
	}
	return nil
}

func (r *spaceScenario) check(ctx context.Context) error {
	if err := r.pair.check(ctx); err != nil { // equal digests, so the checks below hold for both hosts
		return err
	}
	if err := r.checkNoneLost(ctx); err != nil {
		return err
	}
	var used int64
	err := await(ctx, recoveryTimeout, func() error {
		if n, err := r.count(ctx, "<", time.Now().Add(-flowKeep-maxExpiryDelay).UnixMilli()); err != nil || n != "0" {
			return errors.Join(err, fmt.Errorf("%s rows are older than KEEP", n))
		}
		a, errA := r.DiskUsed(rig.A)
		b, errB := r.DiskUsed(rig.B)
		if used = max(a, b); used > maxDiskUsage {
			return fmt.Errorf("the disks hold %d and %d MiB, want at most %d", a>>20, b>>20, maxDiskUsage>>20)
		}
		return errors.Join(errA, errB)
	})
	fmt.Printf("%d MiB written, %d MiB on the fuller disk\n", r.bytes()>>20, used>>20)
	if len(r.written) > 0 && time.Since(time.UnixMilli(r.written[0])) > flowKeep+maxExpiryDelay {
		r.used = append(r.used, used)
	}
	return errors.Join(err, checkNoGrowth(r.used))
}

// checkNoneLost counts the rows that will still be within KEEP when the response arrives. It retries
// only a failed query, not a wrong count, because waiting would let a lost row expire.
func (r *spaceScenario) checkNoneLost(ctx context.Context) error {
	var got, want string
	err := await(ctx, recoveryTimeout, func() (err error) {
		from := time.Now().Add(attemptTimeout - flowKeep).UnixMilli()
		var rows int64
		for _, first := range r.written {
			rows += min(max(first+rig.BulkRows-from, 0), rig.BulkRows)
		}
		want = fmt.Sprint(rows)
		got, err = r.count(ctx, ">=", from)
		return err
	})
	if err == nil && got != want {
		return fmt.Errorf("%s rows are younger than KEEP, %s were acknowledged", got, want)
	}
	return err
}

func (r *spaceScenario) count(ctx context.Context, compared string, ts int64) (string, error) {
	rows, err := query(ctx, r.load.client, r.EndPoint(rig.A), fmt.Sprintf("SELECT COUNT(*) AS n FROM flow.s WHERE ts %s %d", compared, ts))
	if len(rows) == 0 {
		return "0", err
	}
	return rows[0]["n"], err
}

// checkNoGrowth returns an error if disk usage grows. It needs at least 15 measurements to do so.
func checkNoGrowth(used []int64) error {
	third := len(used) / 3
	if third < 5 {
		return nil
	}
	var grown int64
	for i := range third {
		grown += (used[len(used)-1-i] - used[i]) / int64(third)
	}
	if grown > maxDiskGrowth {
		return fmt.Errorf("the disks hold %d MiB more than in the first third of the run, want at most %d", grown>>20, maxDiskGrowth>>20)
	}
	return nil
}

func (r *spaceScenario) bytes() int { return len(r.written) * rig.BulkRows * rig.BulkRowBytes }

// vacuous requires more data than maxDiskUsage, at least four disks of data per hour, and minFaults
// faults.
func (r *spaceScenario) vacuous() error {
	if want := max(maxDiskUsage, int(4*length.Hours()*smallDiskMB)<<20); r.bytes() < want || r.faults < minFaults {
		return fmt.Errorf("vacuous: wanted at least %d MiB of rows and %d faults", want>>20, minFaults)
	}
	return nil
}

func (r *spaceScenario) summary() {
	r.pair.summary()
	if len(r.used) > 0 {
		fmt.Printf("%d MiB of rows went through disks of %d MiB, which held %d to %d MiB\n",
			r.bytes()>>20, smallDiskMB, slices.Min(r.used)>>20, slices.Max(r.used)>>20)
	}
}
