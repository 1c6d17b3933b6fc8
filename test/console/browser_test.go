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

// aim focuses a control or scrolls to it, and returns its centre, or null if it is not ready. It sets
// window.missed until a click reaches the control, and discards a click that reaches anything else.
const aim = `(label, withMouse) => {
	const selector = withMouse ? 'a, button, summary b, .choices span, .u-label' : 'a, button, summary';
	const find = () => [...document.querySelectorAll(selector)].find((e) => (e.ariaLabel ?? e.textContent) === label && e.checkVisibility());
	const control = find();
	if (!control) return null;
	if (withMouse) {
		control.scrollIntoView({ block: 'nearest' });
	} else {
		control.focus();
		if (control !== document.activeElement) return null;
	}
	window.missed = true;
	removeEventListener('click', window.guard, true);
	window.guard = (event) => {
		missed = !find()?.contains(event.target);
		if (!missed) return;
		event.preventDefault();
		event.stopPropagation();
	};
	addEventListener('click', guard, { once: true, capture: true });
	const [box] = control.getClientRects();
	return { x: box.x + box.width / 2, y: box.y + box.height / 2 };
}`

// activate sends real input until it has reached the control with this label, exactly once. A single
// attempt may miss, because the page can replace, disable or move the control at any time.
func (p tab) activate(label string, withMouse bool) {
	p.t.Helper()
	programs.AwaitAfter(p.t, time.Minute, label+" is activated", func() (bool, string) {
		centre := p.MustEval(aim, label, withMouse)
		if centre.Nil() {
			return false, p.text("body")
		}
		if withMouse {
			p.Mouse.MustMoveTo(centre.Get("x").Num(), centre.Get("y").Num()).MustClick(proto.InputMouseButtonLeft)
		} else {
			p.Keyboard.MustType(input.Enter)
		}
		missed, err := p.Eval(`() => window.missed === true`)
		if err != nil {
			return true, "" // the control has reloaded the page
		}
		return !missed.Value.Bool(), "the input did not reach it"
	})
}

// press waits for an enabled control with this label, and activates it with the keyboard.
func (p tab) press(label string) {
	p.t.Helper()
	p.activate(label, false)
}

// click waits for a visible control, choice or legend entry with this label, and clicks it with the mouse.
func (p tab) click(label string) {
	p.t.Helper()
	p.activate(label, true)
}

// expectFocus waits until the keyboard's focus is on an element that matches a CSS selector.
func (p tab) expectFocus(selector string) {
	p.t.Helper()
	programs.AwaitAfter(p.t, 0, "the focus is on "+selector, func() (bool, string) {
		focused := p.MustEval(`(selector) => document.activeElement.matches(selector)`, selector).Bool()
		return focused, p.MustEval(`() => document.activeElement.cloneNode().outerHTML`).Str()
	})
}

// reload loads the page again, with its URL and its storage.
func (p tab) reload() {
	p.t.Helper()
	p.MustEval(`() => { window.isOld = true; location.reload() }`)
	programs.Await(p.t, "the page is reloaded", func() bool {
		loaded, err := p.Eval(`() => !window.isOld && document.readyState === 'complete'`)
		return err == nil && loaded.Value.Bool()
	})
}

// captureSizes captures the page at the size of a phone, and then at that of a desktop, which it keeps.
func (p tab) captureSizes(name string) {
	p.t.Helper()
	p.MustSetViewport(375, 700, 1, false)
	p.capture("phone-" + name)
	p.MustSetViewport(1280, 720, 1, false)
	p.capture(name)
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
		p.save(name, true)
	}
}

// captureWindow saves what the window shows, with its focus and its scroll position, at the size of a phone and of a desktop.
func (p tab) captureWindow(name string) {
	p.t.Helper()
	if *screenshots == "" {
		return
	}
	p.MustSetViewport(375, 700, 1, false)
	p.save("phone-"+name, false)
	p.MustSetViewport(1280, 720, 1, false)
	p.save(name, false)
}

func (p tab) save(name string, wholePage bool) {
	p.t.Helper()
	image, err := p.Screenshot(wholePage, &proto.PageCaptureScreenshot{})
	must(p.t, err)
	must(p.t, os.MkdirAll(*screenshots, 0o755))
	must(p.t, os.WriteFile(filepath.Join(*screenshots, name+".png"), image, 0o644))
}

// The page may replace, disable or move a control after a test has found it.
func TestInputSurvivesRedraw(t *testing.T) {
	t.Parallel()
	p := open(t, startWith(t).Hosts[0].HTTP)
	for event, activate := range map[string]func(string){"keydown": p.press, "mousemove": p.click} {
		p.MustEval(`async (event) => {
			const { html } = await import('./assets/dom.js');
			window.activated = [];
			const button = (text) => html('button', { onclick: () => activated.push(text) }, text);
			document.body.replaceChildren(button('wanted'));
			const redraw = () => document.body.replaceChildren(button('another'), button('wanted'));
			addEventListener(event, redraw, { once: true, capture: true });
		}`, event)
		activate("wanted")
		if got := p.MustEval(`() => activated.join()`).Str(); got != "wanted" {
			t.Errorf("a redraw at %s: activated %q, want only the wanted button", event, got)
		}
	}
}
