package console

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/go-rod/rod"
	"github.com/go-rod/rod/lib/input"
	"github.com/go-rod/rod/lib/launcher"
	"github.com/go-rod/rod/lib/proto"

	"github.com/tarbitrator/tarbitrator/test/support/prereq"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

var screenshots = flag.String("screenshots", "", "save screenshots in this `directory`")

func TestMain(m *testing.M) { os.Exit(rig.Tests(withPrograms{m})) }

// withPrograms lets the tests use package programs as well as package rig.
type withPrograms struct{ *testing.M }

func (m withPrograms) Run() int { return programs.Main(m.M, "../..") }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A tab is a page in a browser of its own. Its methods fail the test on any error.
type tab struct {
	*rod.Page
	t *testing.T
}

// recordErrors runs before the scripts of a page.
const recordErrors = `window.failures = [];
	addEventListener('error', (e) => failures.push(e.message));
	addEventListener('unhandledrejection', (e) => failures.push(String(e.reason)));
	addEventListener('securitypolicyviolation', (e) => failures.push(e.violatedDirective));`

// open starts a browser and loads the root page of an HTTP endpoint.
func open(t *testing.T, endPoint string) tab {
	t.Helper()
	return openIn(t, endPoint, "UTC")
}

// openIn is like open, with a browser in the named time zone.
func openIn(t *testing.T, endPoint, zone string) tab {
	t.Helper()
	path, found := launcher.LookPath()
	if !found {
		prereq.Missing(t, "Chromium is not installed")
	}
	l := launcher.New().Bin(path).Leakless(false).NoSandbox(os.Geteuid() == 0).
		Set("hide-scrollbars").Set("disable-gpu").Set("disable-component-update").Set("no-proxy-server")
	url, err := l.Launch()
	must(t, err)
	t.Cleanup(func() {
		l.Kill()
		l.Cleanup()
	})
	browser := rod.New().ControlURL(url).Timeout(10 * time.Minute).WithPanic(func(err any) { t.Fatal(err) }).MustConnect()
	p := tab{browser.MustPage(), t}
	p.MustEvalOnNewDocument(recordErrors)
	must(t, proto.EmulationSetTimezoneOverride{TimezoneID: zone}.Call(p))
	p.MustSetViewport(1280, 720, 1, false)
	p.load(endPoint)
	return p
}

// load repeats a failed navigation: Chromium aborts its requests when another test adds a network interface.
func (p tab) load(endPoint string) {
	p.t.Helper()
	programs.Await(p.t, "the page has loaded its scripts", func() bool {
		return p.Navigate("http://"+endPoint) == nil && p.WaitLoad() == nil && strings.Contains(p.text("body"), " theme")
	})
}

// logIn fills in the form with the keyboard alone.
func (p tab) logIn(user, password string) tab {
	p.t.Helper()
	p.expect("#login", "Log in")
	p.MustElement("[name=user]").MustSelectAllText()
	p.MustInsertText(user).Keyboard.MustType(input.Tab)
	p.MustInsertText(password).Keyboard.MustType(input.Enter)
	return p
}

// text returns the visible text of the elements that match a CSS selector, or the text of SVG titles.
func (p tab) text(selector string) string {
	return p.MustEval(`(selector) => [...document.querySelectorAll(selector)]
		.filter((e) => !e.closest('[hidden]')).map((e) => e.innerText ?? e.textContent).join('\n')`, selector).Str()
}

// expect waits until the text of selector contains all of want, and fails if any script has failed.
func (p tab) expect(selector string, want ...string) {
	p.t.Helper()
	programs.AwaitAfter(p.t, time.Minute, selector+" shows "+strings.Join(want, " and "), func() (bool, string) {
		if failures := p.MustEval(`() => window.failures?.join() ?? ''`).Str(); failures != "" {
			p.t.Fatal("a script failed: ", failures)
		}
		text := p.text(selector)
		for _, w := range want {
			if !strings.Contains(text, w) {
				time.Sleep(200 * time.Millisecond)
				return false, p.text("body")
			}
		}
		return true, ""
	})
}

// press waits for an enabled control with this label, and activates it with the keyboard.
func (p tab) press(label string) {
	p.t.Helper()
	programs.AwaitAfter(p.t, time.Minute, label+" can be pressed", func() (bool, string) {
		return p.MustEval(`(label) => {
			const control = [...document.querySelectorAll('a, button, summary')]
				.find((e) => (e.ariaLabel ?? e.textContent) === label && e.checkVisibility());
			control?.focus();
			return control === document.activeElement;
		}`, label).Bool(), p.text("body")
	})
	p.Keyboard.MustType(input.Enter)
}

// run runs a statement on the query page.
func (p tab) run(statement string) {
	p.t.Helper()
	p.MustElement("textarea").MustSelectAllText().MustInput(statement)
	p.press("Run")
}

// capture checks that the page fits the width of the window, and saves a screenshot.
func (p tab) capture(name string) {
	p.t.Helper()
	programs.Await(p.t, name+" fits the window", func() bool {
		return p.MustEval(`() => document.documentElement.scrollWidth <= innerWidth`).Bool()
	})
	if text := p.text("body"); strings.Contains(text, "undefined") || strings.Contains(text, "NaN") {
		p.t.Errorf("%s shows a missing value:\n%s", name, text)
	}
	if *screenshots != "" {
		p.MustEval(`() => document.activeElement.blur()`)
		image, err := p.Screenshot(true, &proto.PageCaptureScreenshot{})
		must(p.t, err)
		must(p.t, os.MkdirAll(*screenshots, 0o755))
		must(p.t, os.WriteFile(filepath.Join(*screenshots, name+".png"), image, 0o644))
	}
}
