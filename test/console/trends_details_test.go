package console

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

// A sharedCase is a test that shares its host and its browser, which take longer to start than it takes to run.
type sharedCase struct {
	name string
	run  func(*testing.T, *programs.Cluster, tab)
}

// runShared runs the cases one after the other, as root and with the database plant.
func runShared(t *testing.T, cases []sharedCase) {
	c := startWith(t, "CREATE DATABASE plant")
	p := open(t, c.Hosts[0].HTTP).logIn("root", "taosdata")
	p.expect("main", "Is it serving?")
	for _, test := range cases {
		t.Run(test.name, func(t *testing.T) {
			test.run(t, c, tab{p.WithPanic(func(err any) { t.Fatal(err) }), t})
		})
	}
}

func TestTrendsDetails(t *testing.T) {
	t.Parallel()
	runShared(t, []sharedCase{
		{"search in any alphabet", testSearchInAnyAlphabet},
		{"schema changes", testSchemaChanges},
		{"spike in the first window", testSpikeInFirstWindow},
		{"small changes of large values", testSmallChangesOfLargeValues},
		{"CSV of one series", testCSVOfOneSeries},
		{"values on change", testValuesOnChange},
		{"several changes in a window", testSeveralChangesInAWindow},
		{"increase per day", testIncreasePerDay},
		{"current values", testCurrentValues},
		{"samples between windows", testSamplesBetweenWindows},
		{"figures against a model", testFiguresAgainstModel},
		{"exact values", testExactValues},
		{"chart of a query", testChartOfQuery},
		{"limit dialog", testLimitDialog},
		{"double clicks", testDoubleClicks},
		{"repeated hour", testRepeatedHour},
		{"during an upgrade", testDuringUpgrade},
		{"senders", testSenders},
	})
}

func TestPagesTellTheTruth(t *testing.T) {
	t.Parallel()
	runShared(t, []sharedCase{
		{"many trips", testManyTrips},
		{"alarms of related tables", testAlarmsOfRelatedTables},
		{"long lists", testLongLists},
		{"change of a rule", testChangeOfRule},
		{"CSV while loading", testCSVWhileLoading},
		{"confirmations", testConfirmations},
		{"drain of a needed host", testDrainOfNeededHost},
		{"tags in a query", testTagsInQuery},
		{"shares with a short hold", testSharesWithShortHold},
		{"hours of Kolkata", testHoursOfKolkata},
		{"links from Values", testLinksFromValues},
		{"focus", testFocus},
		{"keys in a chart", testKeysInChart},
		{"ended login", testEndedLogin},
	})
}

func testSearchInAnyAlphabet(t *testing.T, c *programs.Cluster, p tab) {
	lines := "Ölstand,name=Насос level=1\n"
	for i := range 9 {
		lines += fmt.Sprintf("Ölstand,name=other%[1]d level=1\nother%[1]d level=1\n", i)
	}
	writeLines(t, c, "plant", lines)
	p.follow()
	for _, step := range []struct{ list, search, want string }{{"Measurement", "Öl", "Ölstand"}, {"name", "нАС", "Насос"}} {
		list := "[aria-label=" + step.list + "]"
		p.search(step.list, step.search)
		programs.Await(t, "the search has narrowed the list", func() bool { return !strings.Contains(p.text(list), "other") })
		if got := p.text(list); !strings.Contains(got, step.want) {
			t.Fatalf("a search for %s does not find %s:\n%s", step.search, step.want, got)
		}
		p.click(step.want)
	}
}

func testSchemaChanges(t *testing.T, c *programs.Cluster, p tab) {
	writeLines(t, c, "plant", "fans,hall=1,spare=no speed=1")
	p.follow("db", "plant", "table", "fans", "field", "speed", "last", "5m", "live", "1")
	p.expectLines("hall=1, spare=no")
	writeLines(t, c, "plant", "fans,hall=1,spare=no,deck=upper speed=2,noise=3")
	p.expectLines("speed", "deck=upper")
	p.expect(".picker", "noise", "upper")
	programs.Query(t, c.Client, "ALTER STABLE plant.fans DROP TAG spare")
	p.click("upper")
	p.expectLines("hall=1, deck=upper")
}

func testSpikeInFirstWindow(t *testing.T, c *programs.Cluster, p tab) {
	from := time.Now().Truncate(time.Hour).Add(-time.Second) // at the end of a window
	lines := fmt.Sprintf("edge v=100 %d\n", from.UnixMilli())
	for i := range 20 {
		lines += fmt.Sprintf("edge v=1 %d\n", from.Add(time.Duration(i+1)*time.Second).UnixMilli())
	}
	writeLines(t, c, "plant", lines)
	p.follow("db", "plant", "table", "edge", "field", "v", "from", from.Format(time.RFC3339), "to", from.Add(20*time.Hour).Format(time.RFC3339))
	p.expectLines("v")
	if height := p.peak(0); height < 0.8 {
		t.Errorf("the chart reaches %.2f of its height at the spike", height)
	}
}

func testSmallChangesOfLargeValues(t *testing.T, c *programs.Cluster, p tab) {
	now := time.Now().UnixMilli()
	writeLines(t, c, "plant", fmt.Sprintf("ship latitude=54.3211,energy=123456700 %d\nship latitude=54.3219,energy=123456789 %d", now-60000, now-1000))
	p.MustEval(`() => {
		const { fillText } = CanvasRenderingContext2D.prototype;
		window.drawn = new Set();
		CanvasRenderingContext2D.prototype.fillText = function (text, x, y) {
			const fits = this.measureText(text).width <= x;
			if (fits) drawn.add(text);
			fillText.call(this, text, x, y);
		};
	}`)
	p.follow("db", "plant", "table", "ship", "field", "latitude", "field", "energy")
	p.expectLines("latitude", "energy")
	if got := p.text(".u-legend"); !strings.Contains(got, "54.3219") {
		t.Errorf("the legend lacks the digits that change:\n%s", got)
	}
	labels := strings.Fields(p.MustEval(`() => [...drawn].join(' ')`).Str())
	if !slices.Contains(labels, "123.4567M") {
		t.Errorf("the axis lacks the digits that change: %q", labels)
	}
}

func testCSVOfOneSeries(t *testing.T, c *programs.Cluster, p tab) {
	writeLines(t, c, "plant", "tanks,tank=aft level=1")
	p.follow("db", "plant", "table", "tanks", "field", "level")
	p.expectLines("tank=aft")
	download := p.Browser().MustWaitDownload()
	p.press("CSV: level")
	if got := string(download()); !strings.Contains(got, `"aft"`) {
		t.Errorf("the CSV file does not name the tank:\n%s", got)
	}
}
