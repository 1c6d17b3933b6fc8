package query

import (
	"strings"
	"testing"
)

func TestNumbersAreStoredInTextAsWritten(t *testing.T) {
	for _, number := range []string{"0450", "2.10", "-007", "+4915", "1e3", "0x1F", "4200000.5", "123456789012345678901234"} {
		l := newTestHost(t, nil)
		l.script(t, strings.ReplaceAll(`
			CREATE STABLE st (ts TIMESTAMP, a VARCHAR(30), b NCHAR(30)) TAGS (k VARCHAR(30)) => 0
			INSERT INTO t USING st TAGS (#) VALUES (NOW, #, #) u USING st TAGS (#) VALUES (NOW, #, #) => 2
			CREATE TABLE v USING st TAGS (#) w USING st TAGS ('') => 0
			ALTER TABLE w SET TAG k = # => 0
			SELECT a, b FROM st ORDER BY tbname => # #, # #
			SELECT TAGS k FROM st ORDER BY tbname => #, #, #, #`, "#", number))
	}
}

func TestGroupByJSONMember(t *testing.T) {
	newTestHost(t, nil).script(t, `
		CREATE STABLE st (ts TIMESTAMP, v INT) TAGS (info JSON) => 0
		INSERT INTO t USING st TAGS ('{"bay":2,"home":"Malmö"}') VALUES (NOW, 1) => 1
		INSERT INTO w USING st TAGS ('{"bay":2.0,"home":"Malm\\u00f6"}') VALUES (NOW, 2) => 1
		INSERT INTO v USING st TAGS ('{"bay":"2","home":"Oslo"}') VALUES (NOW, 4) => 1
		SELECT SUM(v) s FROM st GROUP BY info->'bay' ORDER BY s => 3, 4
		SELECT SUM(v) FROM st GROUP BY info->'home' ORDER BY info->'home' DESC => 4, 3
		SELECT info->'home', SUM(v) FROM st GROUP BY info->'home' HAVING info->'home' = 'Oslo' => "Oslo" 4
		SELECT info->'bay', SUM(v) FROM st GROUP BY info->'home' => 0x260A`)
}
