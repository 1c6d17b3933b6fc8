package csvfile

import "fmt"

// This file finds the formats that fit the times which need --time-format.

// maxFormatSearches bounds the searches through all common formats, which are slow.
const maxFormatSearches = 100

// formatEvidence describes the times that have no meaning without a format.
type formatEvidence struct {
	first      sample      // the first time that any format fits
	candidates []formatFit // those that have fit every time since the last search, unless none has
	searches   int
}

func (e *formatEvidence) add(text string, line Line, times *timeReader) {
	var kept []formatFit
	for _, c := range e.candidates {
		if c.extend(text) {
			kept = append(kept, c)
		}
	}
	if len(kept) == 0 && e.searches < maxFormatSearches {
		e.searches++
		kept = times.fittingFormats(text)
	}
	if len(kept) > 0 {
		e.first.add(text, line)
		e.candidates = kept
	}
}

// explain returns a function like timeReader.explain, whose advice has the range of times that each format gives.
func (e *formatEvidence) explain(times timeReader) func(text string) error {
	return func(text string) error {
		if len(e.candidates) == 0 {
			return times.explain(text)
		}
		return needsFormat(text, e.candidates)
	}
}

// decide returns the unit of Unix times if no other format fits, or else a question. It applies to a file without any other time.
func (e *formatEvidence) decide(times timeReader) (unit string, question error) {
	if len(e.candidates) == 0 {
		return "", nil
	}
	only := e.candidates[0]
	if len(e.candidates) == 1 && !only.times.hasPattern() && times.isPlausible(only.first) && times.isPlausible(only.last) {
		return only.times.format, nil
	}
	return "", fmt.Errorf("line %v: %w", e.first.line, needsFormat(e.first.text, e.candidates))
}
