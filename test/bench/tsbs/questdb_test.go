package tsbs

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/url"
	"os/exec"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
)

const questDBName = "QuestDB"

// startQuestDB starts QuestDB with its default storage settings, unless -questdb is empty.
func startQuestDB(t *testing.T) []*system {
	if *questDB == "" {
		return nil
	}
	java, err := exec.LookPath("java")
	if err != nil {
		t.Fatal(err)
	}

	p := programs.NewExternal(t, java)
	p.Args = []string{"-XX:+UseParallelGC", "-p", *questDB, "-m", "io.questdb/io.questdb.ServerMain", "-d", p.Dir}
	p.Env = []string{
		"QDB_HTTP_NET_BIND_TO=" + p.HTTP,
		"QDB_HTTP_MIN_ENABLED=false", // these three would listen on fixed ports
		"QDB_PG_ENABLED=false",
		"QDB_LINE_TCP_ENABLED=false",
		"QDB_TELEMETRY_ENABLED=false",
		"QDB_LOG_SQL_QUERY_PROGRESS_EXE=false", // no other system logs each query
		"QDB_LOG_W_STDOUT_LEVEL=ERROR",
	}

	s := &system{t, questDBName, p.HTTP, "/write?precision=ms", []*programs.Process{p.Start()}, (*dataset).appendLines, nil, nil}
	programs.Await(t, "QuestDB serves", func() bool { _, err := s.questDBRows("SELECT 1"); return err == nil })
	return []*system{s}
}

// awaitWALApplied waits until the tables of QuestDB have all rows. It acknowledges a write before queries see it.
func (s *system) awaitWALApplied() {
	programs.AwaitAfter(s.t, requestTimeout, "QuestDB has applied its WAL", func() (bool, string) {
		behind, err := s.questDBRows("SELECT name FROM wal_tables() WHERE writerTxn < sequencerTxn")
		s.must(err)
		return len(behind) == 0, fmt.Sprint(behind)
	})
}

// warmUp runs each type of query without recording its times, so that the JVM compiles its code. The seed differs from
// that of the measurement, which would otherwise find all its statements in QuestDB's cache of plans.
func warmUp(systems []*system, kinds []queryType) {
	discarded, random := &report{samples: map[cell][]float64{}}, rand.New(rand.NewPCG(5, 6))
	for _, kind := range kinds {
		if isSelected(kind.name) {
			timeQueries(discarded, systems, kind, random)
		}
	}
}

func questDBPath(sql string) string { return "/exec?query=" + url.QueryEscape(sql) }

// questDBRows runs a statement, and returns its rows with timestamps in milliseconds.
func (s *system) questDBRows(sql string) ([][]any, error) {
	body, err := s.fetch(questDBPath(sql))
	if err != nil {
		return nil, err
	}
	var response struct {
		Columns []struct{ Type string }
		Dataset [][]any
	}
	if err := json.Unmarshal(body, &response); err != nil {
		return nil, err
	}

	for i, column := range response.Columns {
		if column.Type != "TIMESTAMP" {
			continue
		}
		for _, row := range response.Dataset {
			moment, err := time.Parse(time.RFC3339Nano, fmt.Sprint(row[i]))
			if err != nil {
				return nil, err
			}
			row[i] = float64(moment.UnixMilli())
		}
	}
	return response.Dataset, nil
}

// questDBFromWhere is like fromWhere. QuestDB has one table for all hosts, and counts time in microseconds.
func (s selection) questDBFromWhere() string {
	text := fmt.Sprint("FROM cpu WHERE timestamp < ", s.to*1000)
	if s.from > 0 {
		text += fmt.Sprint(" AND timestamp >= ", s.from*1000)
	}
	if !s.allHosts {
		text += " AND hostname IN ('" + join(s.hosts, "','", s.table) + "')"
	}
	return text
}
