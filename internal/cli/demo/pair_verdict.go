package demo

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/client"
)

// shipped is what the pipe of a site has counted, in rows.
type shipped struct{ sent, stored, filtered int64 }

// shipped counts since the site was started.
func (s *site) shipped(ctx context.Context) (n shipped, _ error) {
	rows, err := s.client.Query(ctx, "SHOW REPLICATION METRICS")
	if err != nil {
		return n, fmt.Errorf("ask what the %s has shipped: %w", s.name, err)
	}
	for column, sum := range map[string]*int64{"sent_rows": &n.sent, "stored_rows": &n.stored, "filtered_rows": &n.filtered} {
		for i := range rows.Data {
			count, _ := rows.Int(i, rows.Index(column))
			*sum += count
		}
	}
	return n, nil
}

// written is how many rows a site has acknowledged.
func (s *site) written() (rows int64) {
	for _, l := range s.loads {
		_, n, _ := l.counts()
		rows += n
	}
	return rows
}

// rows is how many a site has.
func (s *site) rows(ctx context.Context) (total int64, _ error) {
	for w := range writers {
		rows, err := s.client.Query(ctx, fmt.Sprintf("SELECT COUNT(*) FROM "+tableName, w))
		if err != nil {
			return 0, fmt.Errorf("count the rows of the %s: %w", s.name, err)
		}
		for i := range rows.Data {
			n, _ := rows.Int(i, 0)
			total += n
		}
	}
	return total, nil
}

// findings is what was measured at one site.
type findings struct {
	written, rows, lost int64
	delivered           int64   // rows that its pipe has stored at the other site
	listening           shipped // what its pipe sent while only the other site wrote, and had filtered by then
	summary             client.Summary
}

// listen has only the other site write. Whatever this one sends meanwhile is an echo.
func (j *joined) listen(ctx context.Context, s, other *site) (shipped, error) {
	before, err := s.shipped(ctx)
	if err != nil {
		return shipped{}, err
	}
	if err := errors.Join(j.writing(ctx, other, stayCalm), j.inSync(ctx)); err != nil {
		return shipped{}, err
	}
	after, err := s.shipped(ctx)
	own := max(before.sent, s.written()-s.forgotten.sent) // a host that answers late is missing in a count
	return shipped{sent: max(0, after.sent-own), filtered: max(before.filtered, after.filtered)}, err
}

// examine reads back at one site every row that either has acknowledged.
func (j *joined) examine(ctx context.Context, s *site, f *findings) error {
	for _, l := range slices.Concat(j.east.loads, j.west.loads) {
		acked, _, _ := l.counts()
		missing, err := s.missing(ctx, l.base, acked[:])
		if err != nil {
			return err
		}
		f.lost += missing
	}
	pipe, err := s.shipped(ctx)
	if err != nil {
		return err
	}
	f.written, f.delivered = s.written(), s.forgotten.stored+pipe.stored
	if f.rows, err = s.rows(ctx); err != nil {
		return err
	}
	f.summary, err = s.client.Summary(ctx, database, math.MinInt64)
	return err
}

func (j *joined) verdict(ctx context.Context) (err error) {
	if err := j.inSync(ctx); err != nil {
		return err
	}
	j.say("in sync again; now one side writes at a time, and the other must send nothing back")
	var found [2]findings
	for i, s := range j.sites() {
		if found[i].listening, err = j.listen(ctx, s, j.sites()[1-i]); err != nil {
			return err
		}
	}
	for i, s := range j.sites() {
		if err := j.examine(ctx, s, &found[i]); err != nil {
			return err
		}
	}
	return j.judge(found[0], found[1])
}

// judge says the verdict. A row that comes twice replaces itself, so deliveries are counted, too. Those of
// the moment of the kill may be missing in that count.
func (j *joined) judge(east, west findings) error {
	lost, echo, twice := east.lost+west.lost, east.listening.sent+west.listening.sent, int64(0)
	for _, f := range []findings{east, west} {
		twice += max(0, f.delivered-f.written) + max(0, f.rows+f.lost-east.written-west.written)
	}
	j.say("rows acknowledged    %d in the east, %d in the west", east.written, west.written)
	j.say("rows there now       %d in the east, %d in the west; checksums %016x and %016x", east.rows, west.rows, east.summary.Sum, west.summary.Sum)
	j.say("lost                 %d (each row was read back on both sides)", lost)
	j.say("twice                %d (deliveries of %d and %d rows were counted)", twice, east.delivered, west.delivered)
	j.say("echo                 %d (rows that a side sent while only the other wrote)", echo)
	counted := min(east.delivered, west.delivered, east.listening.filtered, west.listening.filtered) > 0
	if lost != 0 || twice != 0 || echo != 0 || !counted || east.summary != west.summary {
		j.say("VERDICT              FAILED")
		return errors.New("the two clusters do not have each acknowledged row exactly once")
	}
	j.say("VERDICT              nothing lost, nothing twice, no echo: both clusters hold the same")
	return nil
}
