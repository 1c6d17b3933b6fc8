package detect

import (
	"fmt"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/cli/csvfile/scan"
)

// This file finds the formats that fit the times which need --time-format.

// maxFormatSearches bounds the searches through all common formats, which are slow.
const maxFormatSearches = 100

// formatEvidence describes the times that have no meaning without a format.
type formatEvidence struct {
	first      Sample              // the first time that any format fits
	candidates []convert.FormatFit // those that have fit every time since the last search, unless none has
	searches   int
}

func (e *formatEvidence) add(text string, line scan.Line, times *convert.TimeReader) {
	var kept []convert.FormatFit
	for _, c := range e.candidates {
		if c.Extend(text) {
			kept = append(kept, c)
		}
	}
	if len(kept) == 0 && e.searches < maxFormatSearches {
		e.searches++
		kept = times.FittingFormats(text)
	}
	if len(kept) > 0 {
		e.first.add(text, line)
		e.candidates = kept
	}
}

// explain returns a function like TimeReader.explain, whose advice has the range of times that each format gives.
func (e *formatEvidence) explain(times convert.TimeReader) func(text string) error {
	return func(text string) error {
		if len(e.candidates) == 0 {
			return times.Explain(text)
		}
		return convert.NeedsFormat(text, e.candidates)
	}
}

// decide returns the unit of Unix times if no other format fits, or else a question. It applies to a file without any other time.
func (e *formatEvidence) decide(times convert.TimeReader) (unit string, question error) {
	if len(e.candidates) == 0 {
		return "", nil
	}
	only := e.candidates[0]
	if len(e.candidates) == 1 && !only.Times.HasPattern() && times.IsPlausible(only.First) && times.IsPlausible(only.Last) {
		return only.Times.Format, nil
	}
	return "", fmt.Errorf("line %v: %w", e.first.Line, convert.NeedsFormat(e.first.Text, e.candidates))
}
