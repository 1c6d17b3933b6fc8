package csvfile

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/csvfile/convert"
	"github.com/tarbitrator/tarbitrator/cli/split"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

type guessCase struct {
	files   []string
	options Options
	want    string // in the output of a dry run; after "ok: ", that must also succeed
}

func checkGuesses(t *testing.T, cases []guessCase) {
	t.Helper()
	for _, c := range cases {
		for _, file := range c.files[1:] {
			c.options.Paths = append(c.options.Paths, writeFile(t, "more.csv", file))
		}
		got, err := dryCreate(t, []byte(c.files[0]), c.options)
		want, succeeds := strings.CutPrefix(c.want, "ok: ")
		if got = strings.Join(strings.Fields(fmt.Sprintln(got, err)), " "); !strings.Contains(got, want) || succeeds != (err == nil) {
			t.Errorf("%.200q: got %s\nwant %s", c.files, got, c.want)
		}
	}
}

// files returns texts in which each @ is a date and a space.
func files(texts ...string) []string {
	for i := range texts {
		texts[i] = strings.ReplaceAll(texts[i], "@", "2026-03-14 ")
	}
	return texts
}

func TestNoLineReplacesAnother(t *testing.T) {
	checkGuesses(t, []guessCase{
		{files("ts,v\n@08:00,1\n@09:00,2\n@10:00,3\n@08:00,6"), Options{}, "lines 2 and 5 give v different values at 2026-03-14T08:00:00Z"},
		{files("ts,v\n@08:00,1\n@08:00,2"), Options{}, "use --keep-last"},
		{files("ts,v\n@08:00,1\n@08:00,2"), Options{KeepLast: true}, "ok: The later line replaces"},
		{files("ts,v\n@08:00,1\n@08:00,\n@08:00,2"), Options{}, "lines 2 and 4"},
		{files("ts,v\n@08:00,1\n@08:00:00, 1.0"), Options{}, "ok: Would import 1 row"},
		{files("ts,a,b\n@08:00,1,\n@08:00,,2"), Options{}, "ok: merge into one row"},
		{files("ts,a,b\n@08:00,1,2\nts,b,a\n@08:00,1,2"), Options{}, "different values"},
		{files("ts,v\n@08:00:00.0001,1\n@08:00:00.0002,2"), Options{}, "a finer one"},
		{files("ts,pump,v\n@08:00,p1,1\n@08:00,p2,1\n@08:01,p1,2"), Options{}, "--create --tags pump;"},
		{files("ts,no,v\n@08:00,7,1.5\n@08:00,8,2\n@08:01,7,2\n@08:01,8,3"), Options{}, "--create --tags no;"},
		{files("ts,hall,pump,v\n@08:00,h,p1,1\n@08:00,h,p2,2"), Options{Tags: []string{"hall"}}, "--create --tags hall,pump;"},
		{files("ts,a,b\n@08:00,1,2"), Options{ColumnsAs: "s", Header: "ts,a,a", SkipLines: 1}, "different values"},
		{files("ts,v\n@08:00,1", "ts,v\n@08:00,2"), Options{}, "such as --set meter=hall"},
	})

	// The later line of a merged row must not erase the value of the earlier.
	rows, err := convertAll(t, []byte(files("ts,a,b\n@08:00,1,\n@08:00,,2")[0]), Options{})
	if err != nil || !strings.HasSuffix(rows[1].clause, "(ts,b) VALUES ") {
		t.Errorf("got %+v and %v", rows, err)
	}
}

// An import is refused exactly if a naive table of cells finds two values for one.
func TestConflictsOfRandomLines(t *testing.T) {
	for seed := range uint64(200) {
		random := rand.New(rand.NewPCG(seed, 0))
		file, cells, conflicts := "ts,device,a,b\n2026-03-01,p,1,1\n", map[string]string{}, false
		for range random.IntN(6) {
			row := pick(random, "2026-03-14", "2026-03-15") + "," + pick(random, "p", "q")
			file += row
			for _, column := range "ab" {
				value := pick(random, "", "", "1", "1.0", "2")
				file += "," + value
				if cell := row + string(column); value != "" {
					conflicts = conflicts || cells[cell] != "" && cells[cell] != value[:1]
					cells[cell] = value[:1]
				}
			}
			file += "\n"
		}
		if out, err := dryCreate(t, []byte(file), Options{Tags: []string{"device"}}); (err != nil) != conflicts {
			t.Fatalf("seed %d:\n%s%s", seed, file, out)
		}
	}
}

func TestSeveralDevicesNeedTags(t *testing.T) {
	start := time.Date(2026, 3, 14, 0, 0, 0, 0, time.UTC)
	table := func(n int, line func(i int) (seconds int, name string, value int)) []string {
		var file strings.Builder
		file.WriteString("kind,v,time\n")
		for i := range n {
			seconds, name, value := line(i)
			fmt.Fprintf(&file, "%s,%d.5,%s\n", name, value, start.Add(time.Duration(seconds)*time.Second).Format(time.DateTime))
		}
		return []string{file.String()}
	}
	names, numbers := []string{"hall", "yard"}, []string{"4711", "4712"}
	const asks = "use --tags kind;"
	checkGuesses(t, []guessCase{
		{table(6, func(i int) (int, string, int) { return 3600*(i%3) + 6*(i/3), names[i/3], 1 }), Options{}, asks},
		{table(6, func(i int) (int, string, int) { return -3600*(i%3) + 6*(i/3), numbers[i/3], 1 }), Options{}, asks},
		{table(4000, func(i int) (int, string, int) { return 60*(i%2000) + 30_001*(i/2000), names[i/2000], 1 }), Options{}, asks},
		{table(24, func(i int) (int, string, int) { return 3600*(i/2) + 6*(i%2), names[i%2], i % 5 }), Options{}, asks},
		{table(24, func(i int) (int, string, int) { return 1800 * i, names[i%2], 9000*(i%2) + i }), Options{}, asks},
		{table(6, func(i int) (int, string, int) { return 3600*(i%3) + 6*(i/3), names[i/3], 1 }), Options{TagsGiven: true}, "ok: 6 rows"},

		// A state, a batch with its own total, and two months in the wrong order.
		{table(24, func(i int) (int, string, int) { return 60 * i, names[i%2], i }), Options{}, "ok: 24 rows"},
		{table(24, func(i int) (int, string, int) { return 60 * i, names[i/12], i % 12 }), Options{}, "ok: 24 rows"},
		{table(24, func(i int) (int, string, int) { return 60*i - 9000*(i/12), names[i/12], i }), Options{}, "ok: 24 rows"},

		{table(24, func(i int) (int, string, int) { return 86400*(i/2) + 28800*(i%2), fmt.Sprint(i % 2), i }), Options{}, "ok: 24 rows"},
		{table(6, func(i int) (int, string, int) { return 3600*(i%3) + 6*(i/3), fmt.Sprint(i/3, ".8.0"), 1 }), Options{Set: []string{"a=b"}}, asks},
		{files("TagName,ts,v\na,@08:00,1\nb,@08:01,9\nb,@08:07,8\na,@08:09,2"), Options{}, "use --tags tagname;"},
		{files("ts,m,v\n@08:00,a,1\n@08:00,b,2\n@09:00,a,1\n@09:00,b,2\n@08:00,b,3"), Options{KeepLast: true}, "use --tags m;"},
		{files("ts,s,v\n@08:00,raw,1\n@09:00,raw,2\n@10:00,raw,1\n@08:00,new,3"), Options{KeepLast: true}, "ok: 3 rows"},
		{files("ts,v\n@08:00,1\n@09:00,2\nts,v\n@08:01,7\n@09:01,8"), Options{}, "lines 2 and 5 cover the same period"},
		{files("ts,v\n@08:00,1\n@09:00,2", "ts,v\n@08:01,7\n@09:01,8"), Options{}, "cover the same period"},
		{files("ts,v\n@08:00,1\n@09:00,2\n@10:00,3", "ts,v\n@09:00,2\n@10:00,3\n@11:00,4"), Options{}, "ok: 4 rows"},
	})
}

func TestHeaderAndTimes(t *testing.T) {
	berlin, _ := convert.ParseZone("Europe/Berlin")
	const units = ",Inlet flow,Inlet level\nTime,m3/h,m\n@08:00,1.5,2"
	checkGuesses(t, []guessCase{
		{files(units), Options{}, "line 1 or line 2 may name the columns: use --skip-lines 0 or --skip-lines 1"},
		{files("Tag,FT01,LT01\nTimestamp,m3/h,m\n@08:00,1.5,2"), Options{}, "may name the columns"},
		{files(",4711\nTime,kWh\n@08:00,1.5"), Options{}, "may name the columns"},
		{files(units), Options{SkipLinesGiven: true}, "ok: inlet_flow DOUBLE"},
		{files("Sensor,Boiler\nTime,°C\n@08:00,1.5"), Options{}, "may name the columns"},
		{files(",Boiler,\nTime,°C,bar\n@08:00,1.5,2"), Options{}, "may name the columns"},
		{files("Time,P\n,kW\n@08:00,1500", "Time,P\n,MW\n@09:00,1.5"), Options{}, `the other files have "P" in "kW", and not in "MW"`},
		{files("Time,v,s\n,NaN,boot\n@08:00,1,ok"), Options{}, "1 line would be rejected"},
		{files("Time (Etc/GMT+5),v\n@08:00,1"), Options{}, "ok: T08:00:00-05:00"},
		{files("Time (UTC–05:00),v\n@08:00,1"), Options{}, "ok: T08:00:00-05:00"},
		{files("Time UTC+1h,v\n@08:00,1"), Options{}, "ok: T08:00:00+01:00"},
		{files("Time +0100,v\n@08:00,1"), Options{}, "ok: T08:00:00+01:00"},
		{files("Time (GMT Standard Time),v\n@08:00,1"), Options{}, "name the zone"},
		{files("datetime_beginning_ept,v\n@08:00,1"), Options{}, "name the zone"},
		{files("Time,v\nCET,kW\n@08:00,1"), Options{}, "name the zone"},
		{files("Meter,A12\nTime,kWh\n@08:00,1.5"), Options{}, "ok: kwh DOUBLE"},
		{files("Time,kW,n\n,kW,pieces\n@08:00,1.5,1"), Options{}, "ok: Assuming 1 line of units."},
		{files("TOA5,st,CR1000,12,os\nTIMESTAMP,RECORD,V\nTS,RN,Volts\n,,Min\n@08:00,1,NAN\n@08:01,2,12"), Options{}, "ok: 2 lines of units"},
		{files("Time,P,Q\nbad\n@08:00,1.5,2"), Options{}, "1 line would be rejected"},
		{files("Time,P\nyesterday,1\n@08:00,1.5"), Options{}, "1 line would be rejected"},
		{files("Time,Note\nyesterday,a\n@08:00,b"), Options{}, "1 line would be rejected"},
		{files("ts,a\nts,b\n@08:00,1"), Options{}, "seems to be a header"},

		{files("\"Date Time, GMT-07:00\",v\n03/14/2026 08:00,1"), Options{}, "ok: 2026-03-14T08:00:00-07:00"},
		{files("Time,v\nUTC+1,kW\n@08:00,1"), Options{}, "ok: the header's time zone +01:00"},
		{files("Time (Europe/Berlin),v\n@08:00,1"), Options{}, "ok: T08:00:00+01:00"},
		{files("time_utc,v\n@08:00,1"), Options{Zone: berlin}, "omit --timezone"},
		{files("Time (UTC+1),v\n@08:00,1"), Options{Zone: berlin}, "ok: T08:00:00+01:00"},
		{files("MTU (CET/CEST),v\n@08:00,1"), Options{}, "name the zone"},
		{files("Time (UTC+01:00) Amsterdam,v\n@08:00,1"), Options{}, "name the zone"},
		{files("Time (CET),v\n@08:00Z,1"), Options{}, "ok: T08:00:00Z"},
		{files("START,v\n@08:00,1"), Options{}, "ok: T08:00:00Z"},
		{files("Time,v\nUTC+1,kW\n@08:00,1", "Time,v\nUTC+2,kW\n@09:00,1"), Options{}, "more.csv: the other files name another time zone"},

		{files("Time,v\n1773475200,1"), Options{}, "ok: Assuming Unix time in s."},
		{files("epoch,v\n1773475200000000,1"), Options{}, "ok: 2026-03-14T08:00:00Z"},
		{files("Time,v\n1703140800,1\n1703140900,1"), Options{}, "'s' (21 December 2023) or '%y%m%d%H%M' (14 March 2017)"},
		{files("Time,v\n1703140800,1\n1703141700,1\n1703142600,1"), Options{}, "ok: 2023-12-21"},
		{files("Time,v\n1773475200,1\n17,2"), Options{}, "1 line would be rejected"},
		{files("Time,v\n,kW\n26/03/25 8:00,1\n26/04/05 8:00,2"), Options{},
			"'%d/%m/%y %H:%M' (26 April 2005 to 26 March 2025) or '%y/%m/%d %H:%M' (25 March 2026 to 5 April 2026)"},
		{files("Time,v\n03/04/2026,1\n03/05/2026,1"), Options{}, "'%m/%d/%Y' (4 March 2026 to 5 March 2026)"},
		{files("Time,v\n03/04/2026,1", "Time,v\n03/14/2026,1"), Options{}, "ok: from 2026-03-04"},
		{files("Time,v\n@08:00,1\n@08:01\nx,1\ny,2"), Options{}, `such as line 4: time: "x" is not a time`},

		{files("A Time,A,B Time,B\n@08:00,1,@09:00,5"), Options{}, "--time-column a_time --skip-columns b_time,b;"},
		{files("A,A Time,B,B Time\n1,@08:00,5,@09:00"), Options{}, "--time-column a_time --skip-columns b,b_time;"},
		{files("ts,a,ts,b\n@08:00,1,@09:00,5"), Options{}, "--time-column ts --skip-columns ts_2,b;"},
		{files("Date,Time,a,Date,Time,b\n@,08:00,1,@,09:00,5"), Options{}, "--time-column date,time --skip-columns date_2,time_2,b;"},
	})
}

func TestSeveralFiles(t *testing.T) {
	checkGuesses(t, []guessCase{
		{files("ts,a\n@08:00,1", "Title\nb,ts\nx,@08:00"), Options{}, "ok: (ts TIMESTAMP, a DOUBLE, b VARCHAR(16))"},
		{files("ts,Flow (m³/h)\n@08:00,1", "TS,flow [m3/h]\n@09:00,1"), Options{}, "ok: (ts TIMESTAMP, flow_m3_h DOUBLE)"},
		{files("ts,T,t\n@08:00,1,2", "ts,t\n@08:00,2"), Options{}, "ok: 1 row"},
		{files("ts,a\n", "ts,a\n@08:00,1", "ts,a\n"), Options{}, "ok: 1 row"},
		{files("ts,a\n@08:00,1", "ts,a\n@09:00,5 bar"), Options{}, "more.csv has \"5 bar\""},
		{files("ts,a\n@08:00,1", "Zeit,a\n@09:00,1"), Options{}, "more.csv: the other files have their time in"},
		{files("ts,a\n@08:00,1", "ts;a\n@09:00;1"), Options{}, "more.csv: the other files have the delimiter"},
		{files("ts,a\n@08:00,1", ""), Options{}, "more.csv: the file is empty"},
	})

	// A file must not erase the columns that only the others have.
	both := files("ts,a\n@08:00,1", "b,ts\n2,@09:00")
	rows, err := convertAll(t, []byte(both[0]), Options{Paths: []string{writeFile(t, "b", both[1])}})
	if err != nil || !strings.HasSuffix(rows[0].clause, "(ts,a) VALUES ") || !strings.HasSuffix(rows[1].clause, "(ts,b) VALUES ") {
		t.Errorf("got %+v and %v", rows, err)
	}
}

func TestSplit(t *testing.T) {
	pattern, _ := split.Parse("signal=D.{unit}.{field}")
	by := func(o Options) Options {
		o.Split = pattern
		return o
	}
	const history = "time,signal,value\n@08:00,D.a.Temp,1.5\n@08:00,D.a.run,TRUE\n@08:00,D.a.batch,0123\n@08:01,D.a.Temp,Bad\n@08:02,D.b.run,\n"
	checkGuesses(t, []guessCase{
		{files(history), by(Options{Text: []string{"batch", "step"}}),
			"ok: (ts TIMESTAMP, `Temp` DOUBLE, `Temp_text` VARCHAR(16), run DOUBLE, batch VARCHAR(16)) TAGS (unit VARCHAR(16))"},
		{files(history), by(Options{}), "ok: Would import 2 rows"},
		{files(history + "@08:00,D.a.run,0"), by(Options{}), "lines 3 and 7 give run different values"},
		{files(history + "@08:00,D.a.Temp,Bad"), by(Options{}), "lines 2 and 7 give Temp"},
		{files(history + "@08:03,D.a.run,NaN"), by(Options{}), "ok: no value in 1 cell"},
		{files(history + "@08:00,Other,0"), by(Options{}), `line 7: "Other" does not match --split`},
		{files("time,signal,value,Quality\n@08:00,D.a.t,1,Good"), by(Options{}), "ok: t DOUBLE, t_quality VARCHAR(16))"},
		{files("time,signal,site,min,max\n@08:00,D.a.t,s,1,2"), by(Options{Tags: []string{"site"}}), "ok: t_min DOUBLE, t_max DOUBLE) TAGS (site"},
		{files("time,D.a.t,D.a.unit\n@08:00,1,2"), by(Options{ColumnsAs: "signal"}), "ok: t DOUBLE, unit__field DOUBLE)"},
		{files("time,Reading\n@08:00,1"), by(Options{Set: []string{"signal=D.a.t"}}), "ok: (ts TIMESTAMP, t DOUBLE) TAGS (unit"},
		{files("time,signal,v\n@08:00,D.a.t,1,\nv,time,signal\n2,@08:01,D.a.p,"), by(Options{}), "ok: t DOUBLE, p DOUBLE)"},
		{files("time,name,v\n@08:00,D.a.t,1"), by(Options{}), `--split: the file has no column "signal"`},
	})

	rows, err := convertAll(t, []byte(files(history)[0]), by(Options{Text: []string{"batch"}}))
	var got []string
	for _, r := range rows {
		_, list, _ := strings.Cut(r.clause, "('a') ")
		_, value, _ := strings.Cut(string(r.values), ",")
		got = append(got, list+value)
	}
	want := []string{"(ts,`Temp`) VALUES 1.5)", "(ts,run) VALUES 1)", "(ts,batch) VALUES '0123')", "(ts,`Temp_text`) VALUES 'Bad')"}
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q and %v", got, err)
	}
}

// No pair of files makes the detection panic, and a dry run that succeeds has a row to send for each row that it counts.
func FuzzDetection(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Mutations = 300
	f.Add(",a,b\nTime (UTC+1),kW,m\n14.03.2026 08:00,1.5,NaN\n", "Time (UTC+1),b\n,kW\n15.03.2026,2\n")
	f.Add("m;Time;v;Time;w\na;1773475200;1,5;26/03/14;2\n", "m;v;Time\na;1;1773475200\nb;2;1773475200\n")
	f.Add("time,signal,value\n2026-03-14,a.b,1\n", "signal,time,q,value\nb.a,2026-03-14,G,on\n")
	pattern, _ := split.Parse("signal={unit}.{field}")
	f.Fuzz(func(t *testing.T, first, second string) {
		for _, o := range []Options{{}, {Paths: []string{writeFile(t, "b", second)}}} {
			if strings.Contains(first, "signal") {
				o.Split = pattern
			}
			out, err := dryCreate(t, []byte(first), o)
			if err != nil {
				continue
			}
			rows, err := convertAll(t, []byte(first), o)
			if err != nil || slices.ContainsFunc(rows, func(r row) bool { return r.fault != nil }) || len(rows) == 0 && !strings.Contains(out, " 0 rows") {
				t.Errorf("%s, but the import gives %+v and %v", out, rows, err)
			}
		}
	})
}
