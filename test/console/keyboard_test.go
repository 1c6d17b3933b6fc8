package console

import (
	"fmt"
	"testing"
	"time"

	"github.com/go-rod/rod/lib/input"

	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// This file has the cases of TestPagesTellTheTruth that use only the keyboard.

// expectVisibleFocus is like expectFocus, and also checks that the element has an outline.
func (p tab) expectVisibleFocus(selector string) {
	p.t.Helper()
	p.expectFocus(selector)
	outline := p.MustEval(`() => getComputedStyle(document.activeElement).outlineStyle`).Str()
	expect.Equal(p.t, outline, "solid", "the outline of "+selector)
}

func testFocus(t *testing.T, c *programs.Cluster, p tab) {
	p.press("History")
	p.press("24 hours")
	p.expect(`.controls [aria-pressed="true"]`, "24 hours")
	p.expectVisibleFocus(`.controls [aria-pressed="true"]`)
	p.press("Earlier")
	p.press("Now")
	p.expectVisibleFocus(".controls")

	programs.Query(t, c.Client, "CREATE TABLE plant.mistake (ts TIMESTAMP, v INT)")
	programs.Query(t, c.Client, "DROP TABLE plant.mistake")
	p.press("Trash")
	p.expect("tbody", "plant.mistake")
	restore := p.MustElement(`[aria-label^="Restore… plant.mistake"]`).MustProperty("ariaLabel").Str()
	p.press(restore)
	p.press("Close")
	p.expectVisibleFocus(`[aria-label="` + restore + `"]`)
	p.press(restore)
	p.press("Restore")
	p.expect("dialog", "Restored.")
	p.expectVisibleFocus("dialog")
	p.press("Close")
	p.expectVisibleFocus("main .card")

	p.press("Query")
	p.run("DROP TABLE plant.mistake")
	p.press("trash")
	p.expect("main", "Recent DELETE statements")
	p.expectVisibleFocus("main")
	p.captureWindow("focus-page")

	writeLines(t, c, "plant", "first v=1\nsecond v=1")
	p.follow("db", "plant", "table", "first")
	p.expect(".picker", "second")
	p.MustElement(".choices :checked").MustFocus()
	p.Keyboard.MustType(input.ArrowDown)
	p.expectVisibleFocus("[type=radio]:checked:not([value*=first])")
	p.Keyboard.MustType(input.Tab)
	p.expectFocus(":not([type=radio])")
}

func testKeysInChart(t *testing.T, c *programs.Cluster, p tab) {
	start := time.Now().Truncate(day).Add(-day)
	for i, speed := range []int{11, 22, 33} {
		at := start.Add(time.Duration(i) * 20 * time.Minute).UnixMilli()
		writeLines(t, c, "plant", fmt.Sprintf("belts,belt=a speed=%d %d\nbelts,belt=b speed=5 %[2]d", speed, at))
	}
	p.followRange(start, time.Hour, "table", "belts", "field", "speed")
	p.expectLines("belt=a", "belt=b")
	p.MustElement(`[aria-label="Remove: speed"]`).MustFocus()
	p.Keyboard.MustType(input.Tab, input.Home)
	p.expectVisibleFocus(".chart")
	p.expect(".u-legend", start.UTC().Format(time.DateTime), "11")
	for range 10 {
		p.Keyboard.MustType(input.PageDown)
	}
	p.expect(".u-legend", "22 (held")
	p.captureWindow("focus-chart")
	p.Keyboard.MustType(input.Tab, input.Enter)
	p.expect(".u-off", "belt=a")

	p.press("Query")
	p.run("SELECT _ts, speed FROM plant.belts WHERE belt = 'a'")
	p.press("Chart")
	p.MustElement(".chart").MustFocus()
	p.Keyboard.MustType(input.End, input.ArrowLeft)
	p.expect(".u-legend", start.Add(20*time.Minute).UTC().Format(time.DateTime), "22")
}
