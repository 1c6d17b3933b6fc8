package demo

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/tarbitrator/tarbitrator/client"
)

// This file computes the verdict of tnode demo pair, in which two clusters replicate to each
// other. Each acknowledged row must be in both clusters, must have been delivered once, and must
// not have been echoed, that is, sent back to its origin. The code runs in the scenario's
// goroutine.
//
// A cluster here is a whole cluster, east or west. Killing it resets its pipe counters, so
// cluster.beforeKill keeps their earlier values.

// pipeCounters counts the rows that a cluster's pipe has sent, that the other cluster has stored, and
// that the pipe has filtered out because the other cluster already has them.
type pipeCounters struct{ sent, stored, filtered int64 }

// readPipeCounters returns the pipe's counters since the cluster was last started.
func (s *cluster) readPipeCounters(ctx context.Context) (n pipeCounters, _ error) {
	rows, err := s.client.Query(ctx, "SHOW REPLICATION METRICS")
	if err != nil {
		return n, fmt.Errorf("read replication metrics of the %s cluster: %w", s.name, err)
	}
	for column, sum := range map[string]*int64{"sent_rows": &n.sent, "stored_rows": &n.stored, "filtered_rows": &n.filtered} {
		for i := range rows.Data {
			count, _ := rows.Int(i, rows.Index(column))
			*sum += count
		}
	}
	return n, nil
}

// written returns the number of rows that the cluster has acknowledged.
func (s *cluster) written() (rows int64) {
	for _, l := range s.loads {
		_, n, _ := l.counts()
		rows += n
	}
	return rows
}

// countRows returns the number of rows that the cluster stores.
func (s *cluster) countRows(ctx context.Context) (total int64, _ error) {
	for w := range writers {
		rows, err := s.client.Query(ctx, fmt.Sprintf("SELECT COUNT(*) FROM "+tableName, w))
		if err != nil {
			return 0, fmt.Errorf("count the rows of the %s cluster: %w", s.name, err)
		}
		for i := range rows.Data {
			n, _ := rows.Int(i, 0)
			total += n
		}
	}
	return total, nil
}

// clusterResults holds the measurements of one cluster.
type clusterResults struct {
	written, rows, lost int64        // rows acknowledged here, stored here, and acknowledged by either cluster but missing here
	delivered           int64        // rows that its pipe has stored at the other cluster
	echo                pipeCounters // rows sent while only the other cluster wrote, and rows filtered by then
	checksum            client.Checksum
}

// measureEcho writes only to other and returns the counters of s. Any row that s sends meanwhile is an
// echo.
func (ps *pairScenario) measureEcho(ctx context.Context, s, other *cluster) (pipeCounters, error) {
	before, err := s.readPipeCounters(ctx)
	if err != nil {
		return pipeCounters{}, err
	}
	if err := errors.Join(ps.writeDuring(ctx, other, pause), ps.awaitSync(ctx)); err != nil {
		return pipeCounters{}, err
	}
	after, err := s.readPipeCounters(ctx)
	// own is the number of sent rows that are not echoes. before.sent is too low if a host reported
	// its counters late, so own is at least the rows that s had to send since its last start.
	own := max(before.sent, s.written()-s.beforeKill.sent)
	return pipeCounters{sent: max(0, after.sent-own), filtered: max(before.filtered, after.filtered)}, err
}

// collectResults reads back from s every row that either cluster has acknowledged, and fills in f.
func (ps *pairScenario) collectResults(ctx context.Context, s *cluster, f *clusterResults) error {
	for _, l := range slices.Concat(ps.east.loads, ps.west.loads) {
		acked, _, _ := l.counts()
		missing, err := s.countMissing(ctx, l.base, acked[:])
		if err != nil {
			return err
		}
		f.lost += missing
	}
	pipe, err := s.readPipeCounters(ctx)
	if err != nil {
		return err
	}
	f.written, f.delivered = s.written(), s.beforeKill.stored+pipe.stored
	if f.rows, err = s.countRows(ctx); err != nil {
		return err
	}
	f.checksum, err = s.client.Checksum(ctx, database, math.MinInt64)
	return err
}

// verify waits until the clusters are in sync, tests each for echoes, reads all rows back from both,
// and prints the verdict.
func (ps *pairScenario) verify(ctx context.Context) (err error) {
	if err := ps.awaitSync(ctx); err != nil {
		return err
	}
	ps.logf("in sync again; now one side writes at a time, and the other must send nothing back")
	var found [2]clusterResults
	for i, s := range ps.clusters() {
		if found[i].echo, err = ps.measureEcho(ctx, s, ps.clusters()[1-i]); err != nil {
			return err
		}
	}
	for i, s := range ps.clusters() {
		if err := ps.collectResults(ctx, s, &found[i]); err != nil {
			return err
		}
	}
	return ps.printVerdict(found[0], found[1])
}

// printVerdict prints the verdict. A duplicate row overwrites itself, so deliveries are also counted
// to detect duplicates. That count may omit deliveries made at the moment of the kill.
func (ps *pairScenario) printVerdict(east, west clusterResults) error {
	lost, echo, duplicates := east.lost+west.lost, east.echo.sent+west.echo.sent, int64(0)
	for _, f := range []clusterResults{east, west} {
		// Count deliveries beyond the cluster's own writes, and stored rows that neither cluster
		// acknowledged.
		duplicates += max(0, f.delivered-f.written) + max(0, f.rows+f.lost-east.written-west.written)
	}
	ps.logf("rows acknowledged    %d in the east, %d in the west", east.written, west.written)
	ps.logf("rows stored          %d in the east, %d in the west; checksums %016x and %016x",
		east.rows, west.rows, east.checksum.Sum, west.checksum.Sum)
	ps.logf("lost                 %d (each row was read back on both sides)", lost)
	ps.logf("duplicated           %d (deliveries of %d and %d rows were counted)", duplicates, east.delivered, west.delivered)
	ps.logf("echo                 %d (rows that a side sent while only the other wrote)", echo)
	// Counters that stayed at zero would hide duplicates and echoes.
	countersWork := min(east.delivered, west.delivered, east.echo.filtered, west.echo.filtered) > 0
	if lost != 0 || duplicates != 0 || echo != 0 || !countersWork || east.checksum != west.checksum {
		ps.logf("VERDICT              FAILED")
		return errors.New("the two clusters do not have each acknowledged row exactly once")
	}
	ps.logf("VERDICT              nothing lost, duplicated or echoed: both clusters have identical data")
	return nil
}
