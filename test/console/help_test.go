package console

import (
	"testing"

	"github.com/go-rod/rod/lib/proto"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// visit activates a control that loads another document, and waits for that.
func (p tab) visit(label string) {
	p.t.Helper()
	loaded := p.WaitNavigation(proto.PageLifecycleEventNameLoad)
	p.press(label)
	loaded()
}

// TestHelp follows the citation in an error, and then searches without a login. TestLossOfQuorum follows an alarm.
func TestHelp(t *testing.T) {
	t.Parallel()
	c := startWith(t, "CREATE DATABASE plant", createMeters, "DROP STABLE plant.meters")
	p := open(t, c.Hosts[0].HTTP).logIn("root", "taosdata")
	p.press("Query")
	p.run("UNDROP STABLE plant.meters AS other")
	p.visit("tnode help repair/restore")
	p.expect("article h1", "Get data back")
	p.visit("Console")
	p.visit("Log out")

	for _, device := range []string{"desktop", "phone"} {
		p.expect("#login", "Log in")
		p.visit("Help")
		p.capture(device + "-help")
		p.visit("Concepts")
		p.expectImages()
		p.visit("Contents")
		p.visit("Use the web console")
		p.expectImages()
		p.visit("Troubleshooting")
		p.capture(device + "-help-tables")
		p.MustElement("[name=q]").MustInput(map[string]string{"desktop": "060B", "phone": "0x8000060B"}[device])
		p.visit("Search")
		p.expect("main", "Error codes: 0x060B")
		p.MustElement("[name=q]").MustSelectAllText().MustInput("dead disk")
		p.visit("Search")
		p.capture(device + "-help-search")
		p.visit("Replace a host, a disk or the arbitrator: Replace a disk")
		p.expect(":target", "Replace a disk")
		p.expect("pre", "tnode invite")
		p.capture(device + "-help-page")
		p.MustSetViewport(375, 700, 1, false).MustElement("#theme").MustClick()
		p.visit("Console")
	}
}

func (p tab) expectImages() {
	p.t.Helper()
	programs.Await(p.t, "the pictures are shown", func() bool {
		return p.MustEval(`() => document.querySelector('article img')?.naturalWidth > 0`).Bool()
	})
}
