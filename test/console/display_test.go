package console

import (
	"net"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// holdLongTimers keeps the timers of over a minute from running. The newest is window.longTimer.
const holdLongTimers = `() => {
	const wait = setTimeout;
	window.setTimeout = (f, ms) => (ms > 60000 ? void (window.longTimer = f) : wait(f, ms));
}`

// Like the tests of states_test.go, this one creates a rig, and is not parallel.
func TestDisplayAtServiceAddress(t *testing.T) {
	r, err := rig.New(t.TempDir(), rig.Options{Bin: rig.Bin(), ServiceAddress: true})
	must(t, err)
	t.Cleanup(func() { must(t, r.Close()) })
	must(t, r.Up(t.Context()))
	for _, statement := range []string{
		"CREATE DATABASE plant REPLICA 2", createMeters, "INSERT INTO plant.m1 USING plant.meters TAGS (1) VALUES (NOW, 111)",
		"CREATE USER wall PASS 'a long password'", "GRANT READ ON plant.* TO wall",
	} {
		must(t, r.SQL(t.Context(), rig.A, statement))
	}
	p := open(t, net.JoinHostPort(r.ServiceAddress(), "6041"))
	p.MustElement("[name=display]").MustClick()
	p.logIn("wall", "a long password").expect(".answer.good", "In sync", "Any one machine")
	p.MustEval(holdLongTimers)
	expectLive := func(want bool) {
		t.Helper()
		programs.AwaitSeen(t, "the notice and the button Live agree", func() (bool, string) {
			isPressed := strings.Contains(p.text(`.toolbar [aria-pressed="true"]`), "Live")
			return isPressed == want && strings.Contains(p.text(".live-status"), "Not live") != want, p.text("main")
		})
	}

	// A start page with a fixed range, such as Last night.
	p.followRange(time.Now().Add(-10*time.Hour), 14*time.Hour, "table", "meters", "field", "volts", "live", "1")
	p.expect("main", "returns to the last 24h", "111")
	expectLive(false)
	p.captureSizes("display-not-live")
	p.MustEval(`() => longTimer()`)
	expectLive(true)
	expect.Equal(t, p.text(`.toolbar .group [aria-pressed="true"]`), "24h")

	// The page is rebuilt after a reload, and after each silence of its host. Neither changes when and where it returns.
	p.press("Zoom in")
	p.press("Zoom in")
	p.expect(".live-status", "returns to the last 24h")
	p.reload()
	p.expect(".live-status", "returns to the last 24h")
	p.MustSetViewport(1280, 300, 1, false).MustEval(`() => scrollTo(0, document.body.scrollHeight)`)
	expect.Equal(t, p.MustEval(`() => scrollY > 0 && document.elementFromPoint(640, 20).closest('.live-status') !== null`).Bool(), true,
		"the notice is in sight")
	p.MustSetViewport(1280, 720, 1, false)
	p.MustEval(`() => { document.getElementById('page').style.minHeight = '1500px'; scrollTo(0, 250) }`)
	p.captureWindow("display-scrolled")
	p.MustEval(`() => {
		const now = Date.now;
		Date.now = () => now() + 119e3;
		dispatchEvent(new HashChangeEvent('hashchange', { oldURL: location.href, newURL: location.href }));
	}`)
	expectLive(true)
	expect.Equal(t, p.text(`.toolbar .group [aria-pressed="true"]`), "24h")

	p.press("Zoom in")
	expectLive(false)
	p.press("5m")
	expectLive(true)
	p.expectLines("line=1")

	master, survivor := rig.A, rig.B
	if r.HasServiceAddress(rig.B) {
		master, survivor = rig.B, rig.A
	}
	must(t, r.Cut(master))
	must(t, r.SQL(t.Context(), survivor, "INSERT INTO plant.m1 VALUES (NOW, 222)"))
	p.expect(".u-legend", "222")
	expectLive(true)
}
