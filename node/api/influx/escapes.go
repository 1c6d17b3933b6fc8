package influx

import (
	"bytes"

	"github.com/tarbitrator/tarbitrator/node/schemaless"
)

// This file removes the escapes that the syntax does not need, but that InfluxDB 1 and 2 remove too: \= and \" in a
// measurement, and \" in a field key. Tags keep \". A table or column may have such a backslash in its name, and then
// keeps its lines. The parser knows no tables, so it leaves these escapes in place.

var (
	optionalInNames  = byteSet{'=': true, '"': true}
	optionalInFields = byteSet{'"': true}
)

// maxDecisions bounds unescaper.keeps.
const maxDecisions = 4096

// An unescaper rewrites the names of the lines of one request.
type unescaper struct {
	batch *schemaless.Batch
	keeps map[schemaless.Name]bool // the results of Batch.KeepsEscapes, each of which may take a request to a leader
}

// unescape rewrites the key and the fields of p's last line in place.
func (u *unescaper) unescape(p *parser) error {
	text, _, _ := cut(p.key, ',')
	if optionalInNames.isEscapedIn(text) {
		plain := optionalInNames.unescape(bytes.Clone(text))
		keeps, err := u.keepsEscapes(schemaless.Name{Measurement: measurementOf(text)}, schemaless.Name{Measurement: measurementOf(plain)})
		if err != nil {
			return err
		}
		if !keeps {
			p.key = p.key[len(text)-len(plain):]
			text = p.key[:copy(p.key, plain)]
		}
	}

	var measurement string
	for i := range p.fields {
		f := &p.fields[i]
		if !optionalInFields.isEscapedIn(f.Key) {
			continue
		}
		if measurement == "" {
			measurement = measurementOf(text)
		}
		plain := optionalInFields.unescape(bytes.Clone(f.Key))
		keeps, err := u.keepsEscapes(
			schemaless.Name{Measurement: measurement, Field: string(f.Key)},
			schemaless.Name{Measurement: measurement, Field: string(plain)})
		if err != nil {
			return err
		}
		if !keeps {
			f.Key = plain
		}
	}
	return nil
}

func (u *unescaper) keepsEscapes(escaped, plain schemaless.Name) (keeps bool, err error) {
	keeps, known := u.keeps[escaped]
	if known {
		return keeps, nil
	}
	if u.keeps == nil || len(u.keeps) == maxDecisions {
		u.keeps = map[schemaless.Name]bool{}
	}
	keeps, err = u.batch.KeepsEscapes(escaped, plain)
	u.keeps[escaped] = keeps // an error ends the request
	return keeps, err
}

// measurementOf returns the measurement that parseSeries finds in text.
func measurementOf(text []byte) string { return string(inNames.unescape(bytes.Clone(text))) }

// isEscapedIn reports whether a backslash in b precedes a byte of s.
func (s *byteSet) isEscapedIn(b []byte) bool {
	for i := 1; i < len(b); i++ {
		if b[i-1] == '\\' && s[b[i]] {
			return true
		}
	}
	return false
}
