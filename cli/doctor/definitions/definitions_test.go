package definitions

import (
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/expect"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

func TestDefinitionsThatMissData(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.Start(t)
		c.Exec("CREATE DATABASE d", "CREATE STABLE d.pumps (ts TIMESTAMP, volt VARCHAR(9), plain VARCHAR(9), parts INT, kwh INT) TAGS (n INT)")
		for i, parts := range []int{100, 0, 105, 0, 110, 200} {
			c.Exec(fmt.Sprintf("INSERT INTO d.p1 USING d.pumps TAGS (1) VALUES (NOW - %dh, '12 V', '12', %d, %d)", 9-i, parts, 500+i))
		}

		const hourly = " FROM d.pumps PARTITION BY tbname INTERVAL(1h)"
		c.Exec(
			"CREATE ALARM blind ON d.pumps WHEN CAST(volt AS DOUBLE) > 30 UNTIL CAST(volt AS DOUBLE) < 20",
			"CREATE ALARM corrected ON d.pumps WHEN CAST(REPLACE(volt, ' V', '') AS DOUBLE) > 30 OR CAST(plain AS INT) > 30",
			"CREATE ALARM silent ON d.pumps WHEN SILENT FOR 1h",
			"CREATE STREAM blind INTO d.blind AS SELECT _wstart, MAX(CAST(parts AS TINYINT)) x"+hourly,
			"CREATE STREAM everything INTO history.* AS SELECT _wstart, MAX(*) FROM d.* PARTITION BY tbname INTERVAL(1h)",
			"CREATE VIEW d.counted AS SELECT SUM(COALESCE(CAST(volt AS DOUBLE), 0)) x FROM pumps",
			"CREATE VIEW d.meters AS SELECT INCREASE(kwh) x, INCREASE(parts, 0) y"+hourly,
			"CREATE VIEW d.nested AS SELECT 1.0 x UNION ALL SELECT x FROM (SELECT SUM(INCREASE(p.parts)) x FROM pumps p)",
			"CREATE VIEW d.result AS SELECT CAST(LAST(volt) AS DOUBLE) x FROM pumps",
		)

		var got []string
		for _, f := range Check(t.Context(), c.Client) {
			got = append(got, fmt.Sprint(f.Level, ": ", f.Description))
		}
		expect.Equal(t, strings.Join(got, "\n"), strings.Join([]string{
			`todo: alarm blind ignores the value "12 V" of the last day, because cast(volt AS DOUBLE) makes it NULL`,
			`todo: stream blind ignores the value "200" of the last day, because cast(parts AS TINYINT) makes it NULL`,
			"todo: view nested has increase(p.parts), which is 100 for the last two days, but 305 if each fall is a restart from 0",
		}, "\n"))
	})
}
