package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// hubSite is one site of a hubRun. Its number decides its properties.
type hubSite struct {
	*side
	number int
	model  *siteModel
	epoch  time.Time // the timestamp of second 0, by the site's clock
}

const (
	sitesPerPair  = 5 // every fifth site is a pair, starting with the first
	thinSite      = 2
	thinLinkKbits = 64
)

var (
	siteDatabases = []string{"plant", "history"}
	// clockErrors holds the error of all clocks of a site, including its collector's. A hub
	// refuses writes that are more than an hour ahead.
	clockErrors = map[int]time.Duration{1: 40 * time.Minute, 5: -9 * time.Hour}
	// intervalOptions are assigned to the sites in turn.
	intervalOptions = []string{", 'sink.interval'='2s'", "", ", 'sink.interval'='5s'", ", 'sink.interval'='1m'"}
)

func newHubSite(workDir string, number int) (*hubSite, error) {
	name := fmt.Sprintf("ship%d", number)
	binDir := *bin
	if offset := clockErrors[number]; offset != 0 {
		binDir = filepath.Join(workDir, name, "bin")
		if err := os.MkdirAll(binDir, 0o700); err != nil {
			return nil, err
		}
		for _, program := range []string{"tnode", "tarbitrator"} {
			if err := programs.CopyWithClock(filepath.Join(*bin, program), binDir, offset); err != nil {
				return nil, err
			}
		}
	}
	hosts := []string{rig.A}
	if number%sitesPerPair == 0 {
		hosts = pair{}.serving()
	}
	s, err := newSide(workDir, name, binDir, 1+number, hosts)
	if err != nil {
		return nil, err
	}
	return &hubSite{side: s, number: number, model: newSiteModel(number)}, nil
}

// join starts the site, and creates its account at the hub, its rollup and its pipe.
func (s *hubSite) join(ctx context.Context, hub *side) error {
	if err := errors.Join(rig.ConnectBehindNAT(s.Rig, hub.Rig), s.start(ctx)); err != nil {
		return err
	}
	password := "known only to " + s.name
	atHub := []string{fmt.Sprintf("CREATE USER %s PASS '%s'", s.name, password)}
	var atSite []string
	for _, db := range siteDatabases {
		atHub = append(atHub,
			fmt.Sprintf("CREATE DATABASE %s_%s REPLICA 2 VGROUPS 1 READONLY 1", db, s.name),
			fmt.Sprintf("GRANT UPLOAD ON %s_%s.* TO %[2]s", db, s.name))
		atSite = append(atSite, fmt.Sprintf("CREATE DATABASE %s REPLICA %d VGROUPS %[2]d KEEP 30d", db, len(s.load.hosts)))
	}
	atSite = append(atSite,
		"CREATE STABLE plant.pumps (`_ts` TIMESTAMP, flow BIGINT, head BIGINT) TAGS (pump NCHAR(16))",
		fmt.Sprintf("CREATE STREAM summarize INTO history.* AS SELECT _wstart, SUM(*), MAX(*) FROM plant.* PARTITION BY tbname INTERVAL(%ds)", windowSeconds),
		fmt.Sprintf("CREATE PIPE hub WITH SOURCE ('source.databases'='%s', 'source.removals'='false') "+
			"WITH SINK ('sink.node-urls'='%s', 'sink.user'='%s', 'sink.password'='%s', 'sink.suffix'='_%[3]s'%[5]s)",
			strings.Join(siteDatabases, ","), strings.Join(hub.load.hosts, ","), s.name, password, intervalOptions[s.number%len(intervalOptions)]))
	if err := errors.Join(hub.exec(ctx, atHub...), s.exec(ctx, atSite...)); err != nil {
		return err
	}
	s.epoch = s.clock().Truncate(windowSeconds * time.Second)
	if s.number == thinSite {
		return s.LimitRouterLink(thinLinkKbits)
	}
	return nil
}

func (s *hubSite) clock() time.Time { return time.Now().Add(clockErrors[s.number]) }

// secondsElapsed returns the current second of the site's samples.
func (s *hubSite) secondsElapsed() int { return int(s.clock().Sub(s.epoch) / time.Second) }

// timestamp returns the time of a second in milliseconds.
func (s *hubSite) timestamp(second int) int64 { return s.epoch.UnixMilli() + 1000*int64(second) }

// collect writes the samples that are due once a second, until running is done. Like Telegraf, it
// retries a batch until it is acknowledged, and buffers the samples of that time.
func (s *hubSite) collect(ctx, running context.Context) error {
	random := rand.New(rand.NewPCG(seed, ^uint64(s.number)))
	httpClient := s.load.longTimeoutClient()
	host := 0
	for next := 0; running.Err() == nil; sleep(running, time.Second) {
		due := s.secondsElapsed()
		batch := s.model.beginWrite(random, next, due)
		next = due
		var lines strings.Builder
		for at, r := range batch {
			flow := s.model.value(field{at, flowColumn}, r)
			head := s.model.value(field{at, headColumn}, r)
			fmt.Fprintf(&lines, "pumps,pump=%d flow=%di,head=%di %d\n", at.pump, flow, head, s.timestamp(at.second))
		}
		retried := false
		err := await(ctx, idleTimeout, func() error {
			err := postLines(ctx, httpClient, s.load.endPoint(host), lines.String())
			if err != nil {
				retried = true
				host++
			}
			return err
		})
		if err != nil {
			return fmt.Errorf("write samples: %w", err)
		}
		if !retried {
			s.model.endWrite(batch)
		}
	}
	return nil
}

func postLines(ctx context.Context, c *http.Client, endPoint, lines string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+endPoint+"/write?db=plant&precision=ms", strings.NewReader(lines))
	if err != nil {
		return err
	}
	req.SetBasicAuth("root", rig.Password)
	resp, err := c.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusNoContent {
		return fmt.Errorf("%s: %s", resp.Status, body)
	}
	return err
}

// parseSample returns the pump and the second of a row at the hub.
func (s *hubSite) parseSample(r row, timeColumn string) (sample, error) {
	pump, err := r.integers("pump")
	if err != nil {
		return sample{}, err
	}
	ts, err := time.Parse(time.RFC3339Nano, r[timeColumn])
	if err != nil || ts.Nanosecond() != 0 {
		return sample{}, fmt.Errorf("H1: the row %v has no valid time", r)
	}
	return sample{int(pump[0]), int(ts.Sub(s.epoch) / time.Second)}, nil
}

func (s *hubSite) parseValues(rows []row) (map[field]int64, error) {
	values := map[field]int64{}
	for _, r := range rows {
		at, err := s.parseSample(r, "_ts")
		if err != nil {
			return nil, err
		}
		if _, duplicate := values[field{at, flowColumn}]; duplicate {
			return nil, fmt.Errorf("H1: the row %v is there twice", r)
		}
		columns := []string{flowColumn}
		if r[headColumn] != "" { // DROP COLUMN may have preceded the delivery
			columns = append(columns, headColumn)
		}
		numbers, err := r.integers(columns...)
		if err != nil {
			return nil, err
		}
		for i, column := range columns {
			values[field{at, column}] = numbers[i]
		}
	}
	return values, nil
}

func (s *hubSite) parseSummaries(rows []row) (map[sample]summary, error) {
	summaries := map[sample]summary{}
	for _, r := range rows {
		window, err := s.parseSample(r, "_ts")
		if err != nil {
			return nil, err
		}
		if _, duplicate := summaries[window]; duplicate {
			return nil, fmt.Errorf("H1: the summary %v is there twice", r)
		}
		numbers, err := r.integers("_n_flow", "flow__sum", "flow__max")
		if err != nil {
			return nil, err
		}
		summaries[window] = summary{count: numbers[0], sum: numbers[1], peak: numbers[2]}
	}
	return summaries, nil
}
