package shell

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/tarbitrator/tarbitrator/internal/textfile"
)

// This file reads the statements of a script one at a time, so its memory does not depend on the script's size.

// verticalEnd ends a statement like a semicolon, and selects FormatVertical for it.
const verticalEnd = `\G`

// maxStatementBytes limits a statement with its comments. It is several times what a host accepts.
const maxStatementBytes = 8 << 20

var (
	// errNotUTF8 rejects input that would be stored as unreadable text.
	errNotUTF8 = errors.New("the statement is not valid UTF-8: " +
		"set the terminal and LANG to UTF-8, or convert the file (iconv)")
	errLongStatement = fmt.Errorf("the statement is longer than %d MiB: check its quotes and its semicolon", maxStatementBytes>>20)
)

// Execute runs the semicolon-separated statements in text and stops at the first error.
func (s *Shell) Execute(ctx context.Context, text string) error {
	return s.ExecuteFile(ctx, "", strings.NewReader(text))
}

// ExecuteFile is Execute for a file. Errors name the line, after name unless that is empty.
// If the file can seek, it is first read to its end, so that no statement of an unreadable file runs.
func (s *Shell) ExecuteFile(ctx context.Context, name string, file io.ReadSeeker) error {
	if start, err := file.Seek(0, io.SeekCurrent); err == nil {
		if err := eachStatement(name, file, func(string) error { return ctx.Err() }); err != nil {
			return fmt.Errorf("nothing was run: %w", err)
		}
		if _, err := file.Seek(start, io.SeekStart); err != nil {
			return fmt.Errorf("read statements: %w", err)
		}
	}
	return eachStatement(name, file, func(text string) error { return s.run(ctx, text) })
}

// eachStatement calls visit for the statements of a file, until an error occurs.
func eachStatement(name string, file io.Reader, visit func(text string) error) error {
	r := newScriptReader(file)
	for {
		next, err := r.next()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
		case !utf8.ValidString(next.text):
			next.line = next.start.line + strings.Count(next.text[:validPrefix(next.text)], "\n")
			err = errNotUTF8
		default:
			err = visit(next.text)
		}
		if err != nil {
			return next.locate(name, err)
		}
	}
}

// validPrefix returns the number of bytes before the first that is not valid UTF-8.
func validPrefix(text string) int {
	for i, c := range text {
		if c == utf8.RuneError && !strings.HasPrefix(text[i:], string(utf8.RuneError)) {
			return i
		}
	}
	return len(text)
}

// Split splits text at semicolons and after \G, outside quotes and comments. It omits statements that
// are empty or contain only comments.
func Split(text string) (statements []string) {
	r := newScriptReader(strings.NewReader(text))
	for next, err := r.next(); err == nil; next, err = r.next() {
		statements = append(statements, next.text)
	}
	return statements
}

// A position counts lines and characters from 1.
type position struct{ line, column int }

// A statement is a part of a script.
type statement struct {
	text  string   // with the comments before it, and without outer white space
	start position // of text
	line  int      // of the first word after the comments; 0 if there is none
}

// hostPosition matches what sql.Locate appends to a message. The protocol has no field for it.
var hostPosition = regexp.MustCompile(`(?s)^(.*) \(line (\d+), column (\d+)\)(.*)$`)

// locate returns err with a message whose position refers to the script instead of the statement.
func (s statement) locate(name string, err error) error {
	text, at := err.Error(), position{line: max(s.line, s.start.line)}
	if match := hostPosition.FindStringSubmatch(text); match != nil {
		at.line, _ = strconv.Atoi(match[2]) // digits
		at.column, _ = strconv.Atoi(match[3])
		if at.line == 1 {
			at.column += s.start.column - 1
		}
		at.line += s.start.line - 1
		text = fmt.Sprintf("%s (line %d, column %d)%s", match[1], at.line, at.column, match[4])
	}
	if name != "" {
		text = fmt.Sprintf("%s:%d: %s", name, at.line, text)
	}
	return &scriptError{text, err}
}

// A scriptError replaces the message of its cause.
type scriptError struct {
	text  string
	cause error
}

func (e *scriptError) Error() string { return e.text }
func (e *scriptError) Unwrap() error { return e.cause }

// A scriptReader splits a script into statements.
type scriptReader struct {
	in   *bufio.Reader
	at   position // of the next character
	text []byte   // of the current statement
	err  error    // ends the input
}

func newScriptReader(file io.Reader) *scriptReader {
	return &scriptReader{in: bufio.NewReader(textfile.NewReader(file, nil)), at: position{1, 1}}
}

// next returns the next statement, or io.EOF. With another error, the statement has only its position.
func (r *scriptReader) next() (s statement, _ error) {
	for s.line == 0 && r.err == nil {
		s = r.scan()
	}
	if r.err != nil && (s.line == 0 || !errors.Is(r.err, io.EOF)) {
		return s, r.err
	}
	s.text = strings.TrimSpace(string(r.text))
	return s, nil
}

// scan reads up to the end of a statement, which may be empty, into r.text.
func (r *scriptReader) scan() (s statement) {
	r.text = r.text[:0]
	for r.err == nil {
		at := r.at
		if len(r.text) == 0 {
			s.start = at
		}
		if r.skip(textfile.Mark) { // of a file that was appended to another
			continue
		}

		switch c := r.takeOutsideQuotes(); {
		case c <= ' ':
			if len(r.text) == 1 && r.err == nil { // white space before the statement
				r.text = r.text[:0]
			}
			continue
		case c == ';':
			r.text = r.text[:len(r.text)-1]
			return s
		case c == verticalEnd[0] && r.takeIf(verticalEnd[1]):
			return s
		case c == '-' && r.takeIf('-'):
			for r.err == nil && r.take(false) != '\n' {
			}
			continue
		case c == '/' && r.takeIf('*'):
			if r.takeComment() { // otherwise it counts as a statement, so that the host reports it
				continue
			}
		case c == '\'' || c == '"' || c == '`':
			r.takeQuoted(c)
		}
		if s.line == 0 {
			s.line = at.line
		}
	}
	return s
}

// skip discards character if it is next, and reports whether it was.
func (r *scriptReader) skip(character string) bool {
	if !r.follows(character[0]) {
		return false
	}
	if next, _ := r.in.Peek(len(character)); string(next) != character {
		return false
	}
	_, r.err = r.in.Discard(len(character))
	return true
}

// takeOutsideQuotes is take, but reads a no-break space as a space. Statements that are copied from a web page have those.
func (r *scriptReader) takeOutsideQuotes() byte {
	if len(r.text) >= maxStatementBytes || !r.skip("\u00a0") {
		return r.take(false)
	}
	r.at.column++
	r.text = append(r.text, ' ')
	return ' '
}

// takeComment reads the rest of a comment that began with /*, and reports whether it is closed.
func (r *scriptReader) takeComment() bool {
	for r.err == nil {
		if r.take(false) == '*' && r.takeIf('/') {
			return true
		}
	}
	return false
}

// takeQuoted reads up to the closing quote.
func (r *scriptReader) takeQuoted(quote byte) {
	for r.err == nil {
		switch c := r.take(true); {
		case c == quote:
			return
		case c == '\\' && quote != '`':
			r.take(true)
		}
	}
}

// take moves the next byte to r.text and returns it. At the end of the input, it sets r.err and returns 0.
// Outside quotes it converts a line end CR to LF, so that such a file gives the same statements as a clean one.
func (r *scriptReader) take(quoted bool) (c byte) {
	if len(r.text) >= maxStatementBytes {
		r.err = errLongStatement
		return 0
	}
	c, r.err = r.in.ReadByte()
	if r.err != nil {
		return 0
	}

	if c == '\n' || c == '\r' && !r.follows('\n') {
		r.at = position{r.at.line + 1, 1}
		if !quoted {
			c = '\n'
		}
	} else if utf8.RuneStart(c) {
		r.at.column++
	}
	r.text = append(r.text, c)
	return c
}

// follows reports whether the next byte is c. The next read reports an error.
func (r *scriptReader) follows(c byte) bool {
	next, _ := r.in.Peek(1)
	return len(next) == 1 && next[0] == c
}

// takeIf takes the next byte if it is c.
func (r *scriptReader) takeIf(c byte) bool { return r.follows(c) && r.take(false) == c }
