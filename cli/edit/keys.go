package edit

import (
	"slices"
	"unicode/utf8"
)

// This file decodes the bytes from a terminal in raw mode into editing actions. It performs no I/O.

// key is an editing action.
type key int

const (
	unbound key = iota // an unbound key
	insert             // insert keystroke.text
	enter
	left
	right
	up
	down
	home
	end
	wordLeft
	wordRight
	backspace
	deleteOrEOF // delete at the cursor, or end the input if the text is empty (Ctrl-D)
	del         // delete at the cursor
	cutToEnd
	cutToStart
	cutWord
	paste // insert the most recently cut text
	search
	clearScreen
	interrupt
)

// keystroke is one key press, or a run of characters that arrived together.
type keystroke struct {
	key  key
	text string
}

// controls maps control characters to actions. 'A' - '@' is Ctrl-A, the byte 1.
var controls = map[byte]key{
	'A' - '@': home, 'B' - '@': left, 'C' - '@': interrupt, 'D' - '@': deleteOrEOF, 'E' - '@': end, 'F' - '@': right,
	'H' - '@': backspace, 'K' - '@': cutToEnd, 'L' - '@': clearScreen, 'N' - '@': down, 'P' - '@': up, 'R' - '@': search,
	'U' - '@': cutToStart, 'W' - '@': cutWord, 'Y' - '@': paste,
	0x7f: backspace,
}

// sequences maps escape sequences, without the leading ESC, to actions. ESC O is treated as ESC [.
var sequences = map[string]key{
	"[A": up, "[B": down, "[C": right, "[D": left, "[H": home, "[F": end,
	"[1~": home, "[7~": home, "[4~": end, "[8~": end, "[3~": del,
	"[1;5C": wordRight, "[1;5D": wordLeft, "[1;3C": wordRight, "[1;3D": wordLeft,
	"b": wordLeft, "f": wordRight, "\x7f": cutWord,
}

// decoder converts terminal input into keystrokes. It buffers incomplete characters and
// escape sequences, because bytes may arrive one at a time on a slow connection.
type decoder struct {
	bytes   []byte
	afterCR bool // the last byte was CR, so a following LF is ignored
}

// next returns the next keystroke. ok is false if more input is needed.
func (d *decoder) next() (s keystroke, ok bool) {
	if len(d.bytes) == 0 {
		return s, false
	}
	n, first, afterCR := 1, d.bytes[0], d.afterCR
	switch {
	case first == '\x1b':
		s.key, n = escape(d.bytes)
	case first == '\r' || first == '\n' && !afterCR:
		s.key = enter
	case first == '\n':
	case first < ' ' && first != '\t' || first == 0x7f:
		s.key = controls[first]
	default:
		n = printableLen(d.bytes)
		s = keystroke{insert, string(d.bytes[:n])}
	}
	if n == 0 {
		return keystroke{}, false
	}
	d.bytes, d.afterCR = d.bytes[n:], first == '\r'
	return s, true
}

// printableLen returns the length in bytes of the complete characters before the next control key.
// Invalid UTF-8 is passed through, so that the caller of Read can detect it.
func printableLen(b []byte) (n int) {
	for n < len(b) && (b[n] >= ' ' && b[n] != 0x7f || b[n] == '\t') && utf8.FullRune(b[n:]) {
		_, size := utf8.DecodeRune(b[n:])
		n += size
	}
	return n
}

// maxSequence is the maximum length of an escape sequence, in bytes.
const maxSequence = 32

// escape decodes the escape sequence at the start of b. n is its length, or 0 if it is incomplete.
func escape(b []byte) (k key, n int) {
	if len(b) < 2 {
		return unbound, 0
	}
	if b[1] != '[' && b[1] != 'O' {
		return sequences[string(b[1:2])], 2
	}
	// Skip the parameters. The final byte is in the range '@' to '~'.
	last := slices.IndexFunc(b[2:min(len(b), maxSequence)], func(c byte) bool { return c >= '@' && c <= '~' })
	switch {
	case last < 0 && len(b) >= maxSequence:
		return unbound, 2
	case last < 0:
		return unbound, 0
	}
	return sequences["["+string(b[2:last+3])], last + 3
}
