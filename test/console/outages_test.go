package console

import (
	"context"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// This file checks what the console says about an outage: its times afterwards, and its remedies while it ends.

const (
	outageLength = 17 * time.Second // a blackout has at least 15 s
	// startTolerance covers the interval at which hosts note that they have a master, on a busy machine.
	startTolerance = 3 * time.Second
)

// startWritingPair starts a healthy pair that receives writes.
func startWritingPair(t *testing.T) *programs.Cluster {
	t.Helper()
	c := programs.NewCluster(t, 2).Start()
	programs.Query(t, c.Client, "CREATE DATABASE plant REPLICA 2")
	programs.Query(t, c.Client, createMeters)
	keepWriting(t, c.Client)
	c.AwaitHealthy()
	return c
}

// roles returns the master and the standby of a pair.
func roles(c *programs.Cluster) (master, standby *programs.Process) {
	i := c.Master("plant")
	return c.Hosts[i], c.Hosts[1-i]
}

// awaitOutage waits until SHOW FAILOVERS has a row for an outage that began at start and lasted at least length.
// It returns the start as the console prints it.
func awaitOutage(t *testing.T, c *programs.Cluster, start time.Time, length time.Duration) (shown string) {
	t.Helper()
	programs.AwaitSeen(t, "SHOW FAILOVERS has the outage", func() (bool, string) {
		rows := programs.Query(t, c.Client, "SHOW FAILOVERS")
		for i := range rows.Data {
			began, _ := time.Parse(time.RFC3339, rows.Text(i, rows.Index("last_contact"))) // NULL does not match
			detection, _ := rows.Int(i, rows.Index("detection_ms"))
			vote, _ := rows.Int(i, rows.Index("vote_ms"))
			end := began.Add(time.Duration(detection+vote) * time.Millisecond)
			isLongEnough := end.After(start.Add(length-time.Second)) && end.Before(time.Now())
			if began.Sub(start).Abs() < startTolerance && isLongEnough {
				shown = began.UTC().Format(time.DateTime)
				return true, ""
			}
		}
		return false, fmt.Sprint("it began at ", start.UTC(), ": ", rows.Data)
	})
	return shown
}

func TestOutagesHaveTheirTrueTimes(t *testing.T) {
	t.Parallel()
	c := startWritingPair(t)
	p := open(t, c.Hosts[0].HTTP).logIn("root", "taosdata")
	type process = *programs.Process
	freezeBoth := func(master, standby process) {
		standby.Freeze()
		master.Freeze()
	}
	killBehindStandby := func(master, standby process) {
		standby.Freeze()
		master.StopWith(syscall.SIGKILL)
	}
	restartAfterStandby := func(master, standby process) {
		standby.Thaw()
		programs.Await(t, "the standby serves", func() bool {
			_, err := programs.Dial(t, standby).Query(t.Context(), "SELECT COUNT(*) FROM plant.meters")
			return err == nil
		})
		master.Start()
	}

	for _, outage := range []struct {
		name       string
		length     time.Duration
		begin, end func(master, standby process)
	}{
		{"standby-first", outageLength, freezeBoth, func(master, standby process) {
			standby.Thaw()
			<-time.After(2 * time.Second)
			master.Thaw()
		}},
		{"unseen-crash", outageLength, killBehindStandby, restartAfterStandby},
		{"brief-unseen-crash", 6 * time.Second, killBehindStandby, restartAfterStandby},
		{"all-killed", outageLength, func(master, standby process) {
			standby.StopWith(syscall.SIGKILL)
			master.StopWith(syscall.SIGKILL)
		}, func(master, standby process) {
			master.Start()
			standby.Start()
		}},
		{"all-paused", outageLength, freezeBoth, func(master, standby process) {
			master.Thaw()
			standby.Thaw()
		}},
	} {
		t.Log(outage.name)
		master, standby := roles(c)
		outage.begin(master, standby)
		start := time.Now()
		<-time.After(outage.length)
		outage.end(master, standby)
		c.AwaitHealthy()

		shown := awaitOutage(t, c, start, outage.length)
		if outage.length == outageLength {
			p.expect("main", shown+": ")
			p.captureSizes("outage-" + outage.name)
		}
	}

	p.press("Timeline")
	p.expect(".outages", "killed", "start")
	p.captureSizes("history-outages")
	p.press("Earlier")
	p.expect(".outages", "None is recorded")
}

// No fault of this test is one of the network, and the standby never fails.
func TestRemediesWhileHostReturns(t *testing.T) {
	t.Parallel()
	c := startWritingPair(t)
	p := open(t, c.Hosts[0].HTTP).logIn("root", "taosdata")

	for name, fault := range map[string]struct{ begin, end func(*programs.Process) }{
		"freeze": {(*programs.Process).Freeze, (*programs.Process).Thaw},
		"crash":  {func(h *programs.Process) { h.StopWith(syscall.SIGKILL) }, func(h *programs.Process) { h.Start() }},
	} {
		master, standby := roles(c)
		fault.begin(master)
		<-time.After(outageLength)
		fault.end(master)

		var stops []func()
		for _, h := range []*programs.Process{master, standby} {
			stops = append(stops, watchRemedies(t, name, programs.Dial(t, h), h))
		}
		c.AwaitHealthy()
		p.expectHealthy()
		for _, stop := range stops {
			stop()
		}
		expect.Equal(t, strings.Contains(p.text("main"), "NO_FAILOVER"), false, "NO_FAILOVER remains after the "+name)
	}
}

// watchRemedies fails the test if a host gives advice about a fault that does not exist, until stop is called.
func watchRemedies(t *testing.T, fault string, c *client.Client, h *programs.Process) (stop func()) {
	return loop.Go(t.Context(), func(ctx context.Context) {
		for range loop.NowAndEvery(ctx, 250*time.Millisecond) {
			s, err := c.Status(ctx, h.HTTP)
			if err != nil {
				continue // the host is still starting
			}
			text := s.Health.Data.Text
			for _, a := range s.Alarms {
				text += "\n" + a.Code + ": " + a.Action
			}
			for _, wrong := range []string{"MTU", "not gaining", "bring it back"} {
				if strings.Contains(text, wrong) {
					t.Errorf("after the %s, dnode %d says:\n%s", fault, s.Dnode, text)
				}
			}
		}
	})
}
