package csvfile

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/text/encoding/unicode"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/scan"
)

// meterRow is a row of the table that TestFormsOfOneTable saves.
type meterRow struct {
	at     time.Time
	device string
	in     int // in thousandths
	out    int
}

func pick[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

// form is one way to save a table.
type form struct {
	delimiter, lineEnd, pad string
	date, clock             string // layouts of package time
	midnight                string // "24:00", "date" or empty
	point, group            string
	titles                  []string
	quotes, trailing        bool
	partRows                int            // of each joined file
	isJoined                bool           // otherwise each part is a file of the import
	units                   bool           // a line of them follows the header
	marker                  string         // for a missing value
	zone                    *time.Location // in the name of the time column, or nil
}

const (
	unixSeconds = "s" // as form.date
	missing     = -1  // as a value of meterRow
)

var dateLayouts = []string{
	time.DateOnly, "02.01.2006", "2/1/2006", "01/02/2006", "2006/01/02", "2 Jan 2006", "January 2, 2006", "02-Jan-2006", "Monday, 2 January 2006",
}

func randomForm(random *rand.Rand) form {
	f := form{
		delimiter: pick(random, ",", ";", "\t", "|"),
		lineEnd:   pick(random, "\n", "\r\n", "\r"),
		pad:       pick(random, "", "", " "),
		date:      pick(random, dateLayouts...),
		clock:     pick(random, " 15:04", " 15:04:05", " 3:04 PM", "T15:04:05.000"),
		midnight:  pick(random, "", "24:00", "date"),
		point:     pick(random, ".", ","),
		quotes:    random.IntN(4) == 0,
		trailing:  random.IntN(4) == 0,
		partRows:  pick(random, 3, 100),
	}
	f.isJoined, f.units, f.marker = random.IntN(2) == 0, random.IntN(4) == 0, pick(random, "", "NaN", "NA", "-")
	f.zone = pick(random, nil, nil, time.FixedZone("UTC", 0), time.FixedZone("GMT-07:00", -7*3600), time.FixedZone("UTC+5:30", 19800))
	if random.IntN(10) == 0 {
		f.date = unixSeconds
	}
	if f.units && f.isJoined { // the units of a later part would have to follow its order of columns
		f.partRows = 100
	}
	f.group = pick(random, "", "", "'", "\u00a0", map[string]string{".": ",", ",": "."}[f.point])
	f.titles = pick(random, nil, nil, []string{""}, []string{"sep=" + f.delimiter}, []string{"Energy, hall 2; March"},
		[]string{"Energy" + strings.Repeat(f.delimiter, 3)}, []string{"Meter" + f.delimiter + "12345678", "Date" + f.delimiter + "2026-04-01", ""})
	return f
}

func (f form) number(thousandths int) string {
	if thousandths == missing {
		return f.marker
	}
	whole, fraction, _ := strings.Cut(strconv.FormatFloat(float64(thousandths)/1000, 'f', -1, 64), ".")
	if len(whole) > 3 {
		whole = whole[:len(whole)-3] + f.group + whole[len(whole)-3:]
	}
	return strings.TrimSuffix(whole+f.point+fraction, f.point)
}

func (f form) time(at time.Time) string {
	at = at.In(cmp.Or(f.zone, time.UTC))
	switch isMidnight := at.Hour()+at.Minute() == 0; {
	case f.date == unixSeconds:
		return fmt.Sprint(at.Unix())
	case isMidnight && f.midnight == "24:00":
		return at.AddDate(0, 0, -1).Format(f.date) + " 24:00"
	case isMidnight && f.midnight == "date":
		return at.Format(f.date)
	}
	return at.Format(f.date + f.clock)
}

func (f form) save(random *rand.Rand, rows []meterRow) (files []string) {
	var order []int
	join := func(cells ...string) string {
		var line []string
		for _, i := range order {
			if f.quotes || strings.Contains(cells[i], f.delimiter) {
				line = append(line, f.pad+`"`+cells[i]+`"`+f.pad)
			} else {
				line = append(line, f.pad+cells[i]+f.pad)
			}
		}
		return strings.Join(line, f.delimiter)
	}

	mark := pick(random, "", scan.ByteOrderMark)
	for part := range slices.Chunk(rows, f.partRows) {
		order = random.Perm(4)
		name := "Time"
		if f.zone != nil {
			name += " (" + f.zone.String() + ")"
		}
		lines := append(slices.Clone(f.titles), join(name, "Device", "A+ (kWh)", "A- (kWh)"))
		lines[0] = mark + lines[0]
		if f.units {
			lines = append(lines, join("", "", "kWh", "kWh"))
		}
		for _, r := range part {
			lines = append(lines, join(f.time(r.at), r.device, f.number(r.in), f.number(r.out))+strings.Repeat(f.delimiter, count(f.trailing)))
			if random.IntN(10) == 0 {
				lines = append(lines, pick(random, "", "  ", strings.Repeat(f.delimiter, 3)))
			}
		}
		files = append(files, strings.Join(lines, f.lineEnd))
	}

	if f.isJoined {
		files = []string{strings.Join(files, f.lineEnd)}
	}
	for i := range files {
		files[i] += pick(random, "", f.lineEnd)
		if mark != "" && random.IntN(2) == 0 {
			files[i], _ = unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM).NewEncoder().String(files[i])
		}
	}
	return files
}

// describeRow returns the tags and values that r sends, with its columns in a fixed order.
func describeRow(r row) string {
	if r.fault != nil {
		return r.describeFault().Error()
	}
	_, rest, _ := strings.Cut(r.clause, " TAGS ")
	tags, columns, _ := strings.Cut(rest, ") ")
	values := strings.Split(strings.Trim(string(r.values), "()"), ",")
	if strings.HasPrefix(columns, "(ts,a_minus_kwh,") {
		slices.Reverse(values[1:])
	}
	return fmt.Sprint(tags, values)
}

// However a table is saved, it gives the same rows. Only an ambiguous file may be refused, with the cause.
func TestFormsOfOneTable(t *testing.T) {
	const seeds = 500
	refused := 0
	for seed := range uint64(seeds) {
		random := rand.New(rand.NewPCG(seed, 0))
		at := time.Date(2026, time.Month(1+random.IntN(12)), 1+random.IntN(28), 0, 0, 0, 0, time.UTC)
		step := pick(random, 1, 10, 1000)
		var rows []meterRow
		var want []string
		for range 1 + random.IntN(8) {
			at = at.Add(pick(random, 15*time.Minute, 12*time.Hour, 24*time.Hour))
			limit := pick(random, 900_000, 90_000_000) / step
			r := meterRow{at, pick(random, "p1", "Öl 2"), random.IntN(limit) * step, random.IntN(limit) * step}
			out := fmt.Sprint(float64(r.out) / 1000)
			if len(rows) > 0 && random.IntN(8) == 0 {
				r.out, out = missing, "NULL"
			}
			rows = append(rows, r)
			want = append(want, fmt.Sprintf("('%s'[%d %v %v]", r.device, at.UnixMilli(), float64(r.in)/1000, out))
		}

		f := randomForm(random)
		if f.group == "." && step == 1000 && f.delimiter != ";" {
			f.group = "" // without any comma or semicolon, 1.315 is a fraction
		}
		files := f.save(random, rows)
		options := Options{Tags: []string{"Device"}}
		for _, file := range files[1:] {
			options.Paths = append(options.Paths, writeFile(t, "more", file))
		}
		converted, err := convertAll(t, []byte(files[0]), options)
		var got []string
		for _, r := range converted {
			got = append(got, describeRow(r))
		}

		switch cause := fmt.Sprint(err); {
		case err == nil && slices.Equal(got, want):
		case strings.Contains(cause, "whether the day or the month") && strings.HasSuffix(f.date, "/2006"):
			refused++
		case strings.Contains(cause, "two delimiters fit") && strings.Contains(f.date, ","):
			refused++
		case strings.Contains(cause, "may be two numbers"):
			refused++
		default:
			t.Fatalf("seed %d: %q\n got %q and %v\nwant %q", seed, files, got, err, want)
		}
	}
	if refused > seeds/4 {
		t.Errorf("%d of %d files were refused", refused, seeds)
	}
}
