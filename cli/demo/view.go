package demo

import (
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/cli/screen"
)

// This file renders the live view of the demo as lines of text. It performs no I/O; live.go
// collects the values and draws the lines.

// view is one snapshot of the live view. All values are measured; unknown values are empty.
type view struct {
	now             time.Time
	elapsed         time.Duration
	processes       []shownProcess
	service         string        // full, degraded or none; empty if no host responds
	mode            string        // sync, async, ...
	arbitratorState string        // idle, engaged or releasing
	rows            int64         // acknowledged so far
	stall           time.Duration // longest interval without an acknowledged write
	stallSinceKill  time.Duration // longest stall since the last kill; negative before the first
	arbBytes        float64       // arbitrator traffic per second; negative if unknown
	columns         []int64       // rows acknowledged per columnSpan, newest last
	processEvents   []processEvent
	events          []event
}

type shownProcess struct {
	name, address string
	pid           int // zero if not running
	role          string
}

// columnSpan is the interval that one column of the graph covers.
const columnSpan = 250 * time.Millisecond

// Minimum terminal size for the full view.
const (
	minWidth  = 64
	minHeight = 14
)

// frame draws a view on a terminal of this size: at most height lines, none
// longer than width. It is a pure function.
func frame(v *view, width, height int, paint screen.Paint) []string {
	if width < minWidth || height < minHeight {
		return smallFrame(v, width, height)
	}

	lines := []string{
		fmt.Sprintf("two hosts and an arbitrator, killed in turn %*s", width-44, fmt.Sprintf("%.1f s", v.elapsed.Seconds())),
		"",
	}
	for _, p := range v.processes {
		state := paint.Bad("killed")
		if p.pid != 0 {
			state = fmt.Sprintf("%-8s pid %d", p.role, p.pid)
		}
		lines = append(lines, fmt.Sprintf("%-11s %-17s %s", p.name, p.address, state))
	}

	lines = append(lines, "", "data        "+v.safety(paint))
	lines = append(lines, fmt.Sprintf("rows        %d acknowledged, %d/s now", v.rows, v.perSecond()))
	lines = append(lines, "stall       "+v.stalls())
	traffic := "-"
	if v.arbBytes >= 0 {
		traffic = fmt.Sprintf("%.0f bytes/s to and from it over the last %v", v.arbBytes, rateWindow)
	}
	lines = append(lines, "arbitrator  "+traffic)

	if freeLines := height - len(lines); freeLines >= 10 && len(v.columns) > 0 {
		lines = append(lines, "", fmt.Sprintf("rows acknowledged, one column per %v", columnSpan), bars(v.columns, width), v.marks(width))
	}

	lines = append(lines, "")
	for _, e := range v.events[max(0, len(v.events)-(height-len(lines))):] {
		lines = append(lines, truncate(e.line(), width))
	}
	return lines
}

// smallFrame renders only the newest events, for a terminal that is too small for the full view.
func smallFrame(v *view, width, height int) []string {
	lines := []string{truncate(fmt.Sprintf("%.1f s (full view needs %d x %d)", v.elapsed.Seconds(), minWidth, minHeight), width)}
	for _, e := range v.events[max(0, len(v.events)-max(height-1, 0)):] {
		lines = append(lines, truncate(e.line(), width))
	}
	return lines[:min(len(lines), max(height, 1))]
}

// safety describes the replication mode, the arbitrator's state and any loss of service.
func (v *view) safety(paint screen.Paint) string {
	if v.service == "" {
		return "-"
	}
	mode := paint.Bad(v.mode)
	if v.mode == "sync" {
		mode = paint.Good(v.mode)
	}
	text := mode
	if v.arbitratorState != "" {
		text += ", arbitrator " + v.arbitratorState
	}
	switch v.service {
	case "none":
		text += ", no master"
	case "degraded":
		text += ", degraded"
	}
	return text
}

// perSecond returns the rows acknowledged in the last second, excluding the incomplete last column.
func (v *view) perSecond() (n int64) {
	const columns = int(time.Second / columnSpan)
	if len(v.columns) <= columns {
		return 0
	}
	for _, c := range v.columns[len(v.columns)-1-columns : len(v.columns)-1] {
		n += c
	}
	return n
}

func (v *view) stalls() string {
	if v.rows == 0 {
		return "-"
	}
	text := fmt.Sprintf("%d ms at worst", v.stall.Milliseconds())
	if v.stallSinceKill >= 0 {
		text += fmt.Sprintf(", %d ms since the last kill", v.stallSinceKill.Milliseconds())
	}
	return text
}

// levels are the characters for the bar heights. The first represents zero.
var levels = []rune("·▁▂▃▄▅▆▇█")

// bars draws the newest columns as one line.
func bars(columns []int64, width int) string {
	columns = columns[max(0, len(columns)-width):]
	most := int64(1)
	for _, n := range columns {
		most = max(most, n)
	}
	var b strings.Builder
	for _, n := range columns {
		level := n * int64(len(levels)-1) / most
		if n > 0 {
			level = max(level, 1)
		}
		b.WriteRune(levels[level])
	}
	return b.String()
}

// marks returns the line below the bars that marks kills and restarts.
func (v *view) marks(width int) string {
	n := min(len(v.columns), width)
	line := []rune(strings.Repeat(" ", n))
	for _, e := range v.processEvents {
		at := n - 1 - int(v.now.Sub(e.at)/columnSpan)
		if at < 0 || at >= n {
			continue
		}
		text := "+"
		if e.isKill {
			text = "× " + e.name
		}
		rest := line[at:] // overwrite the rest of any earlier label
		for i := range rest {
			rest[i] = ' '
		}
		copy(rest, []rune(text))
	}
	return strings.TrimRight(string(line), " ")
}

// truncate shortens a line to the width of the terminal.
func truncate(s string, width int) string {
	if utf8.RuneCountInString(s) <= width {
		return s
	}
	return string(slices.Concat([]rune(s)[:max(width-1, 0)], []rune("…")))
}
