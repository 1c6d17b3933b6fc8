package console

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// This file puts clusters into each state that an operator must recognize. Tests that create a rig
// are not parallel, because a new network interface aborts the requests of all browsers.

const createMeters = "CREATE STABLE plant.meters (ts TIMESTAMP, volts DOUBLE) TAGS (line INT)"

// startPair starts a pair that receives writes, and logs in to the console of host B.
func startPair(t *testing.T, o rig.Options) (*rig.Rig, tab) {
	t.Helper()
	o.Bin = rig.Bin()
	r, err := rig.New(t.TempDir(), o)
	must(t, err)
	t.Cleanup(func() { must(t, r.Close()) })
	must(t, r.Up(t.Context()))
	for _, statement := range []string{"CREATE DATABASE plant REPLICA 2 KEEP 365", createMeters, "CREATE TABLE plant.bulk" + rig.BulkColumns} {
		must(t, r.SQL(t.Context(), rig.A, statement))
	}
	c, err := r.Client(rig.A, rig.B)
	must(t, err)
	t.Cleanup(c.Close)
	keepWriting(t, c)
	p := open(t, r.EndPoint(rig.B)).logIn("root", rig.Password)
	p.expectHealthy()
	return r, p
}

func keepWriting(t *testing.T, c *client.Client) {
	t.Cleanup(loop.Go(t.Context(), func(ctx context.Context) {
		for now := range loop.Every(ctx, 50*time.Millisecond) {
			// The tests make writes fail on purpose.
			_, _ = c.Exec(ctx, fmt.Sprintf("INSERT INTO plant.m1 USING plant.meters TAGS (1) VALUES (NOW, %d)", 220+now.Second()))
		}
	}))
}

func (p tab) expectHealthy() {
	p.t.Helper()
	p.expect(".answer.good", "All machines are online", "In sync", "Any one machine")
	p.expect(".answer.good", "Is data arriving?", "last row arrived")
}

func TestHostFailure(t *testing.T) {
	r, p := startPair(t, rig.Options{})
	p.expect("main", "No cluster alarm is raised", "leads 2 of 2", "idle")
	p.expect("main", "no alerts are sent; last test: never", "tnode backup schedule DIR")
	p.capture("healthy")
	p.press("History")
	p.expect(".u-legend", "dnode 1", "dnode 2", " ms")
	p.press("Overview")

	must(t, r.Kill(rig.A))
	p.expect("main", "Serving, degraded", "A copy is missing", "Nothing", "HOST_OFFLINE", "dnode 1 ("+r.PeerEndPoint(rig.A)+") unexpectedly, since", "What to do", "engaged", "took over")
	p.expect(".link title", "dnode 2 to dnode 1: down", "dnode 2 to arbitrator: up")
	p.capture("host-down")
	p.press("Operations")
	p.press("Drain… dnode 2")
	p.expect("dialog", "Drain dnode 2 ("+r.PeerEndPoint(rig.B)+")", "No, do not switch off dnode 2", "dnode 1")
	p.expect("dialog button:disabled", "Drain")
	p.capture("drain-refused")
	p.press("Close")

	for i := range int64(100) {
		must(t, r.SQL(t.Context(), rig.B, rig.BulkInsert("plant.bulk", time.Now().Add(-time.Hour).UnixMilli()+i*rig.BulkRows)))
	}
	must(t, r.LimitBandwidth(rig.A, 10))
	must(t, r.Start(rig.A))
	p.expect("main", "catch up")
	p.press("Overview")
	p.expect(".answer", "Catching up", "dnode 1 ("+r.PeerEndPoint(rig.A)+"): catching up", "Only dnode 1")
	p.capture("catching-up")
	must(t, r.LimitBandwidth(rig.A, 1000))
	p.expectHealthy()

	for _, device := range []string{"desktop", "phone"} {
		for _, page := range [][]string{
			{"History", "dnode 1 → dnode 2", "HOST_OFFLINE", "peak of 5 s"},
			{"Data", "Disk of dnode 1", "plant.meters", "365d", "never"},
			{"Trends", "meters", "Choose a measurement"},
			{"Query", "plant", "No query is running"},
			{"Operations", "votes only"},
			{"Overview", "In sync"},
		} {
			p.press(page[0])
			p.expect("main", page[1:]...)
			p.capture(device + "-" + page[0])
		}
		p.MustSetViewport(375, 700, 1, false).MustElement("#theme").MustClick()
	}
}

func TestLossOfQuorum(t *testing.T) {
	r, p := startPair(t, rig.Options{})
	must(t, r.CutBetween([]string{rig.A}, []string{rig.Arbitrator}))
	p.expect(".link title", "dnode 1 to arbitrator: down", "dnode 2 to arbitrator: up", "dnode 2 to dnode 1: up")
	p.expect("main", "Only dnode 1 or arbitrator", "it cannot reach the arbitrator")
	p.capture("link-down")

	must(t, r.Kill(rig.Arbitrator))
	p.expect("main", "Arbitrator is offline", "In sync", "Nothing", "ARBITRATOR_UNREACHABLE")
	p.capture("arbitrator-down")

	must(t, r.Kill(rig.A))
	p.expect("main", "Not serving", "critical")
	p.MustEval(`() => localStorage.clear()`)
	p.load(r.EndPoint(rig.B))
	p.logIn("root", rig.Password).expect("main", "Not serving", "What to do")
	p.capture("no-master")
	p.visit("Help for CUT_OFF")
	p.expect(":target", "CUT_OFF")
	p.visit("Console")
	p.expect("main", "Not serving")

	must(t, r.Freeze(rig.B))
	p.expect("#banner", "This host is not answering", "out of date", "dnode 1")
	p.capture("own-host-frozen")

	// After a power failure, one host may be the only machine that starts again.
	must(t, r.Kill(rig.B))
	must(t, r.Start(rig.B))
	p.expect("#page:not(.outdated)", "Not serving", "critical")
	p.capture("restarted-alone")
}

func TestFullDisk(t *testing.T) {
	r, p := startPair(t, rig.Options{Disks: true})
	must(t, r.FillDisk(rig.A, 0))
	p.expect("main", "DISK_FULL", "disk full", "What to do", "A copy is missing")
	p.capture("disk-full")
	p.press("Data")
	p.expect(".badge.bad", "full")
	p.capture("disk-full-data")
}

func TestTwoSites(t *testing.T) {
	t.Parallel()
	c := programs.StartSites(t, "a", "b", "a", "b")
	programs.Query(t, c.Client, "ALTER CLUSTER PRIMARY SITE 'a'")
	programs.Query(t, c.Client, "CREATE DATABASE plant REPLICA 2 VGROUPS 4")
	p := open(t, c.Hosts[1].HTTP).logIn("root", "taosdata")
	p.expect("main", "a disk in each site", "Any one machine or site", "site a (primary)")
	p.expect(".link title", "to dnode 1: up", "to dnode 3: up", "to dnode 4: up")
	p.capture("two-sites")

	p.press("Operations")
	p.press("Switch over… to site b")
	p.expect("dialog", "Passed: every group can commit without site a")
	p.capture("switchover")
	p.press("Switch over")
	p.expect("dialog", "Site b is now primary")
	p.press("Close")

	p.press("Drain… dnode 2")
	p.press("Drain")
	p.expect("dialog", "Yes, dnode 2 may be switched off", "It is drained")
	p.expect("main", "Undrain…")
	p.press("Close")
	p.expectFocus("main .card")
	p.press("Undrain… dnode 2")
	p.press("Undrain")
	p.expect("dialog", "has ended")
	p.press("Close")

	p.press("Drain… site a")
	p.press("Drain")
	p.expect("dialog", "It is drained")
	p.press("Close")
	p.expect("main", "Drained with site a")
	programs.Query(t, c.Client, "ALTER SITE 'a' UNDRAIN")

	p.press("Overview")
	p.expect("main", "moved to the primary site")
	p.press("Operations")
	p.press("Switch over… to site a") // the site that dies below is the primary one
	p.press("Switch over")
	p.expect("dialog", "Site a is now primary")
	p.press("Close")
	p.press("Can I reboot? dnode 1")
	p.expect("dialog", "Yes, dnode 1 may be switched off")
	c.Hosts[0].StopWith(syscall.SIGKILL)
	p.expect("dialog", "dnode 1 is offline")
	p.captureSizes("reboot-offline")
	p.press("Close")
	p.press("Overview")
	p.expect(".answer", "dnode 1 ("+c.Hosts[0].Peer+") is offline", "Nothing")
	c.Hosts[2].StopWith(syscall.SIGKILL)
	p.press("Operations")
	for _, machine := range []string{"dnode 2", "dnode 4", "arbitrator"} {
		p.press("Can I reboot? " + machine)
		p.expect("dialog li:first-child", "site a (dnode 1, dnode 3) is unreachable")
		p.captureSizes("reboot-site-down")
		p.press("Close")
	}
	p.press("Switch over… to site b")
	p.expect("dialog", "Failed: all hosts of both sites are ready")
	p.expect("dialog button:disabled", "Switch over")
	p.press("Close")
	p.press("Overview")
	p.expect("main", "dnode 1 ("+c.Hosts[0].Peer+") is offline, dnode 3 ("+c.Hosts[2].Peer+") is offline", "in one site only", "HOST_OFFLINE")
	p.capture("site-down")
}

// linkTo returns the address of a proxy for an HTTP endpoint. After cut, it answers no request.
func linkTo(t *testing.T, endPoint string) (address string, cut func()) {
	var isCut atomic.Bool
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: endPoint})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if isCut.Load() {
			<-t.Context().Done()
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String(), func() { isCut.Store(true) }
}

func TestPipeAndFleet(t *testing.T) {
	t.Parallel()
	c, sink := programs.NewCluster(t, 2).Start(), programs.NewCluster(t, 1).Start()
	programs.Query(t, c.Client, "CREATE DATABASE plant REPLICA 2")
	programs.Query(t, c.Client, createMeters)
	link, cut := linkTo(t, sink.Hosts[0].HTTP)
	programs.Query(t, c.Client, "CREATE PIPE shore WITH SINK ('sink.node-urls'='"+link+"')")
	keepWriting(t, c.Client)
	p := open(t, sink.Hosts[0].HTTP).logIn("root", "taosdata")
	p.expect("main", "One copy only", "Nothing")
	p.capture("single-host")
	p.press("Operations")
	p.expect("main", "Pipes from other clusters", "shore")

	p.load(c.Hosts[0].HTTP)
	p.logIn("root", "taosdata").expect("main", "shore", "running")
	programs.Query(t, sink.Client, "CREATE DATABASE refused PRECISION 'ns'")
	programs.Query(t, c.Client, "CREATE DATABASE refused REPLICA 2")
	p.expect("main", "pipe shore is interrupted", "still running for plant")
	programs.Query(t, c.Client, "DROP DATABASE refused")
	p.expect(".answer.good", "In sync")
	cut()
	p.expect("main", "Remote copy is behind", "pipe shore is interrupted")
	p.capture("pipe-interrupted")
	programs.Query(t, c.Client, "STOP PIPE shore")
	p.expect("main", "pipe shore is paused", "START PIPE")
	p.capture("pipe-stopped")

	p.load(c.Arbitrator.HTTP)
	p.expect("main", "Ready to vote", "1 cluster", "commit on their own", c.Hosts[1].Peer)
	c.Hosts[0].StopWith(syscall.SIGKILL)
	p.expect("main", "Do not switch it off now", "not connected", "HOST_OFFLINE")
	p.capture("fleet")
	c.Arbitrator.StopWith(syscall.SIGKILL)
	p.expect("#banner", "not answering")

	// The sink needs 75 seconds to notice the cut.
	p.load(sink.Hosts[0].HTTP)
	p.expect(".answer.warn", "A pipe is late", "database plant")
	p.expect("main", "Pipes from other clusters", "shore")
	p.captureSizes("pipe-late")
}
