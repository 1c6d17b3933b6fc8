// Package textfile turns the bytes of a file that a person has saved into UTF-8 text.
//
// A byte order mark selects UTF-8 or UTF-16, and is removed. Nothing else is detected. A line ends with
// LF, CR LF or CR.
package textfile

import (
	"bufio"
	"errors"
	"io"
	"os"
	"strings"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Mark is the byte order mark in UTF-8. A text has one before a later line if files were joined.
const Mark = "\ufeff"

// NewReader returns the text of r. Without a byte order mark, r has the encoding fallback. If that is
// nil, the bytes pass unchanged, even if they are not valid UTF-8.
//
// Line ends are not converted, because CSV, SQL and line protocol must keep those between quotes.
// Their parsers find the others with LineEnd.
func NewReader(r io.Reader, fallback encoding.Encoding) io.Reader {
	if fallback == nil {
		fallback = encoding.Nop
	}
	return transform.NewReader(r, unicode.BOMOverride(fallback.NewDecoder()))
}

// LineEnd returns the length of the line end at the start of text: 2 for CR LF, 1 for LF or CR, and
// otherwise 0.
func LineEnd[T string | []byte](text T) int {
	switch {
	case len(text) == 0 || text[0] != '\n' && text[0] != '\r':
		return 0
	case len(text) > 1 && text[0] == '\r' && text[1] == '\n':
		return 2
	}
	return 1
}

var lineFeeds = strings.NewReplacer("\r\n"+Mark, "\n", "\r"+Mark, "\n", "\n"+Mark, "\n", "\r\n", "\n", "\r", "\n")

// ReadAll returns the text of r, with LF at the end of each line, and without the byte order marks of
// joined files. It suits formats in which no value contains a line end.
func ReadAll(r io.Reader) (string, error) {
	b, err := io.ReadAll(NewReader(r, nil))
	return lineFeeds.Replace(string(b)), err
}

// ReadFile is ReadAll for the file at path.
func ReadFile(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	return ReadAll(f)
}

// FirstLine returns the first line of the text of r, without its end. It does not wait for further lines.
func FirstLine(r io.Reader) (string, error) {
	line, err := bufio.NewReader(NewReader(r, nil)).ReadString('\n')
	if errors.Is(err, io.EOF) {
		err = nil
	}
	line, _, _ = strings.Cut(lineFeeds.Replace(line), "\n")
	return line, err
}
