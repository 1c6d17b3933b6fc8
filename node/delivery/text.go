package delivery

import (
	"fmt"
	"net/url"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/node/valuealarm"
)

// This file describes events for people.

const (
	maxLines       = 20 // of events in an alert
	maxTrendSeries = 12 // the lines of a chart

	raised = valuealarm.Raised
	// activeList is the statement that lists the raised series.
	activeList = "SHOW VALUE ALARMS"
)

// lines describes the first events, and refers to fullList for the others.
func (s *Service) lines(events []valuealarm.Event, fullList string) (lines []string) {
	for _, e := range events[:min(len(events), maxLines)] {
		lines = append(lines, s.line(e))
	}
	if more := len(events) - maxLines; more > 0 {
		lines = append(lines, fmt.Sprintf("and %d more series: see %s", more, fullList))
	}
	return lines
}

// line describes one event.
func (s *Service) line(e valuealarm.Event) string {
	remark := ""
	if stateOf(e) == past {
		remark = " (late; over at " + s.Alarms.FormatTime(e.OverAt) + ")"
	} else if e.Late {
		remark = " (late)"
	}
	line := fmt.Sprintf("%s %s %s: %s", s.Alarms.FormatTime(e.At), e.State, seriesList(e.Series, 1), e.Reading)
	return notify.Sanitize(printable.Truncate(line, valuealarm.TextBytes-len(remark)) + remark)
}

// seriesList names the first of n series.
func seriesList(first string, n int) string {
	first = printable.Truncate(first, valuealarm.TextBytes/2)
	if n == 1 {
		return first
	}
	return fmt.Sprintf("%s and %d more", first, n-1)
}

// trendOf returns the link to a chart of the first series, without the console's address. Each series has one event.
func trendOf(events []valuealarm.Event) string {
	trend := events[0].Trend
	for _, e := range events[1:min(len(events), maxTrendSeries)] {
		trend += "&tag.tbname=" + url.QueryEscape(e.Child)
	}
	return printable.Truncate(trend, valuealarm.TrendBytes)
}

func text(s string) col.Value { return col.Value{Type: col.TypeVarchar, Text: s} }

func timestamp(t time.Time) col.Value { return col.Value{Type: col.TypeTimestamp, Int: t.UnixNano()} }
