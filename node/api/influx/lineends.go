package influx

import (
	"bytes"

	"github.com/tarbitrator/tarbitrator/internal/textfile"
)

// convertLineEnds replaces, in place, each line end CR by LF if the first line ends with CR. Otherwise a CR is a
// part of a tag or a string, which programs may send and which must stay as it is.
func convertLineEnds(lines []byte) {
	first, _, _ := bytes.Cut(lines, newline)
	end := bytes.IndexByte(first, '\r')
	if end < 0 || textfile.LineEnd(lines[end:]) != 1 {
		return
	}
	if p := (parser{rest: bytes.Clone(first[:end])}); p.next() && p.parseLine() != nil {
		return // the line continues beyond this CR
	}

	for i, c := range lines {
		if c == '\r' && textfile.LineEnd(lines[i:]) == 1 {
			lines[i] = '\n'
		}
	}
}
