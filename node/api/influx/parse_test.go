package influx

import (
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/influxdata/line-protocol/v2/lineprotocol"

	"github.com/tarbitrator/tarbitrator/internal/col"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// describe returns a text for each line of input, or "bad" and its number.
func describe(input string) (lines []string) {
	for p := (parser{rest: []byte(input)}); p.next(); {
		number := p.line
		err := p.parseLine()
		s, seriesErr := parseSeries(string(p.key))
		if err != nil || seriesErr != nil || p.rangeError() != nil {
			lines = append(lines, fmt.Sprint("bad ", number))
			continue
		}
		tags := map[string]string{}
		for i, name := range s.TagNames {
			tags[name] = s.TagValues[i].Text
		}
		text := fmt.Sprintf("%s %q", s.SuperTable, tags)
		for _, f := range p.fields {
			v, ok := map[col.Type]any{
				col.TypeDouble: math.Float64frombits(f.Bits), col.TypeBigInt: int64(f.Bits), col.TypeUBigInt: f.Bits,
				col.TypeBool: f.Bits == 1, col.TypeVarchar: string(f.Text),
			}[f.Type]
			if !ok {
				v = f.Type
			}
			text += fmt.Sprintf(" %s=%T(%v)", f.Key, v, v)
		}
		if p.hasTime {
			text += fmt.Sprint(" ", p.time)
		}
		lines = append(lines, text)
	}
	return lines
}

// describeReference is describe for InfluxData's parser. It returns false if any line is invalid or repeats a tag.
func describeReference(input string) (lines []string, ok bool) {
	for d := lineprotocol.NewDecoderWithBytes([]byte(input)); d.Next(); {
		name, err := d.Measurement()
		text, tags := string(name), map[string]string{}
		for err == nil {
			var key, value []byte
			if key, value, err = d.NextTag(); key == nil {
				break
			}
			if tags[string(key)] != "" {
				return nil, false
			}
			tags[string(key)] = string(value)
		}
		text += fmt.Sprintf(" %q", tags)
		for err == nil {
			var v lineprotocol.Value
			if name, v, err = d.NextField(); name == nil {
				break
			}
			text += fmt.Sprintf(" %s=%T(%v)", name, v.Interface(), v.Interface())
		}
		at, timeErr := d.Time(lineprotocol.Nanosecond, time.Time{})
		if err != nil || timeErr != nil {
			return nil, false
		}
		if !at.IsZero() {
			text += fmt.Sprint(" ", at.UnixNano())
		}
		lines = append(lines, text)
	}
	return lines, true
}

var parseCases = map[string]string{
	" # note\n\n  m  v=-1.5e3,b=T  -7 \r\n":                         `m map[] v=float64(-1500) b=bool(true) -7`,
	`a\ b\,,k\==\ \x,j=1 f\,\ ="\"\\ ,"`:                            `a b, map["j":"1" "k=":" \\x"] f, =string("\ ,)`,
	`m s="C:\new"`:                                                  `m map[] s=string(C:\new)`,
	"m i=-9223372036854775808i,u=18446744073709551615u":             `m map[] i=int64(-9223372036854775808) u=uint64(18446744073709551615)`,
	`m a=1i8,b=1f32,c=L"x"`:                                         `m map[] a=col.Type(TINYINT) b=col.Type(FLOAT) c=col.Type(NCHAR)`,
	"m s=\"a\nb\"\nm":                                               "m map[] s=string(a\nb)|bad 3",
	"m s=\"open\nm s=\"x\"":                                         "bad 1|m map[] s=string(x)",
	"m v=9223372036854775808i\nm v=128i8\nm v=-1u\nm v=1e999\nm v=": "bad 1|bad 2|bad 3|bad 4|bad 5",
	"m v=inf\nm v=1,\nm v=1 2 3\nm,k= v=1\nm\\\nm v=1.5i\nm v=1 -":  "bad 1|bad 2|bad 3|bad 4|bad 5|bad 6|bad 7",
}

func TestParse(t *testing.T) {
	for input, want := range parseCases {
		if got := strings.Join(describe(input), "|"); got != want {
			t.Errorf("%q: got %s, want %s", input, got, want)
		}
	}
}

func TestParseDoesNotAllocate(t *testing.T) {
	var p parser
	line := []byte(`cpu,host=a idle=99.12345678901234,n=5i,s="text",up=true,u=7u 1700000000000000000`)
	if n := testing.AllocsPerRun(10, func() { p.rest = line; p.parseLine() }); n > 0 || len(p.fields) != 5 {
		t.Errorf("got %v allocations for %d fields", n, len(p.fields))
	}
}

// referenceOnly matches what only the reference accepts: unlike InfluxDB 1 and TDengine, it has escapes
// for control characters, and Go's hexadecimal floats and digit separators.
var referenceOnly = regexp.MustCompile(`\\[nrt]|=[-+]?0[xX]|\d_\d`)

// FuzzParse checks that every input that InfluxData's parser accepts has the same meaning here.
func FuzzParse(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for input := range parseCases {
		f.Add(input)
	}
	f.Fuzz(func(t *testing.T, input string) {
		got := describe(input)
		if len(input) > maxNumberBytes || referenceOnly.MatchString(input) || strings.ToValidUTF8(input, "") != input {
			return
		}
		if want, ok := describeReference(input); ok && !slices.Equal(got, want) {
			t.Errorf("%q: got %q, want %q", input, got, want)
		}
	})
}

func FuzzParseCreate(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add(`create database "a b"`)
	f.Add("CREATE DATABASE \"a` KEEP 1\"")
	f.Fuzz(func(t *testing.T, text string) {
		if name, err := parseCreate(text); err == nil && name != "" {
			q, err := sql.Parse((&sql.CreateDatabase{Name: name}).String())
			if err != nil || q.(*sql.CreateDatabase).Name != name {
				t.Errorf("name %q becomes %v, %v", name, q, err)
			}
		}
	})
}

func FuzzShortDecimal(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	for _, seed := range []string{"-0", "-0.0", "0.3", ".5", "5.", ".", "-", "1.2.3", "49.97", ".999999999999999", "9.007199254740993", "96.48064786969077"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, n := parseShortDecimal([]byte(text))
		if want, err := strconv.ParseFloat(text[:n], 64); n > 0 && (err != nil || math.Float64bits(got) != math.Float64bits(want)) {
			t.Errorf("%q: got %v, want %v, %v", text[:n], got, want, err)
		}
	})
}

func TestLimitsOfALine(t *testing.T) {
	fields := func(n int) string { return "m v=1" + strings.Repeat(",v=1", n-1) }
	for line, valid := range map[string]bool{
		fields(sql.NarrowColumns - 1): true, fields(sql.NarrowColumns): false,
		"m v=" + strings.Repeat("0", maxNumberBytes): true, "m v=" + strings.Repeat("0", maxNumberBytes+1): false,
		"m v=1 9223372036854775807": true, "m v=1 9223372036854775808": false,
		"m v=1 -9223372036854775808": true, "m v=1 -9223372036854775809": false, "m v=1 18446744073709551620": false,
		"m v=3e38f32": true, "m v=4e38f32": false, "m v=255u8": true, "m v=256u8": false, "m v=i": false, "m v=1x": false,
		`m v=l""`: true, "m v=L\"\xff\"": false, `m v="a"b`: false, `m v="a\`: false, "m =1": false, "m,=a v=1": false,
	} {
		if _, _, err := ParsePoint([]byte(line)); (err == nil) != valid {
			t.Errorf("%.40q (%d bytes): got %v", line, len(line), err)
		}
	}
}

func TestPointIdentifiesItsRow(t *testing.T) {
	parse := func(line string) Point {
		p, n, err := ParsePoint([]byte(line + "\nnext"))
		if err != nil || n != len(line)+1 {
			t.Fatalf("%s: got the length %d, %v", line, n, err)
		}
		return p
	}
	p := parse("m,a=1,b=2 x=1,y=2 5")
	if !p.HasTime || p.Time != 5 || len(p.Fields) != 2 || parse(" m,b=2,a=1 y=3 6").Table != p.Table || parse("m,a=1 x=1 5").Table == p.Table {
		t.Errorf("got %+v, whose table must depend on the series alone", p)
	}
}
