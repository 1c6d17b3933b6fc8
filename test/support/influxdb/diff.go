package influxdb

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"strings"
)

// Diff compares two responses of /query, which may be chunked. It describes their first difference, or
// returns nil. Numbers with a fraction may differ by rounding.
func Diff(got, want string) error {
	a, b := json.NewDecoder(strings.NewReader(got)), json.NewDecoder(strings.NewReader(want))
	a.UseNumber()
	b.UseNumber()
	for {
		x, errX := a.Token()
		y, errY := b.Token()
		if errors.Is(errX, io.EOF) && errors.Is(errY, io.EOF) {
			return nil
		}
		if errX != nil || errY != nil || !equalTokens(x, y) {
			return fmt.Errorf("got  %s\nwant %s", around(got, a.InputOffset()), around(want, b.InputOffset()))
		}
	}
}

func equalTokens(a, b json.Token) bool {
	x, _ := a.(json.Number)
	y, _ := b.(json.Number)
	f, errF := x.Float64()
	g, errG := y.Float64()
	if errF != nil || errG != nil {
		return a == b
	}
	if areIntegers := !strings.ContainsAny(string(x+y), ".e"); areIntegers && f != 0 {
		return x == y
	}
	return math.Abs(f-g) <= 1e-9*max(1, math.Abs(g))
}

func around(text string, offset int64) string {
	return strings.TrimSpace(text[max(0, offset-60):min(int64(len(text)), offset+100)])
}

// Digest returns a short hash of a response. It rounds numbers to about seven digits, except large integers.
func Digest(response string) string {
	hash := crc32.NewIEEE()
	d := json.NewDecoder(strings.NewReader(response))
	d.UseNumber()
	for token, err := d.Token(); err == nil; token, err = d.Token() {
		if n, ok := token.(json.Number); ok {
			token = rounded(n)
		}
		fmt.Fprintf(hash, "%#v,", token)
	}
	return fmt.Sprintf("%08x", hash.Sum32())
}

// rounded rounds in binary, because short decimal fractions would often lie exactly between two results.
func rounded(n json.Number) any {
	f, _ := n.Float64() // the decoder has checked it
	switch {
	case math.Abs(f) < 1:
		return float32(f+2) - 2 // has the absolute precision of 2
	case math.Abs(f) > 1<<24 && !strings.ContainsAny(string(n), ".e"):
		return n
	}
	return float32(f)
}
