package demo

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// errLost ends the demo with exit code 1.
var errLost = errors.New("the cluster did not keep what it acknowledged")

// verdict compares what was acknowledged with what is stored: through the
// cluster, row by row, and in each host's own replicas.
func (s *story) verdict(ctx context.Context) error {
	acked, counted, err := s.load.counts()
	if err != nil {
		return fmt.Errorf("a write was given up: %w", err)
	}
	lost, err := s.missing(ctx, s.load.base, acked[:])
	if err != nil {
		return err
	}
	total := counted + s.machine.acked.Load()
	s.say("rows acknowledged    %d counted, %d of this machine's metrics", counted, s.machine.acked.Load())

	c, err := s.census(ctx, s.rig.hosts, catchUpWithin)
	if err != nil {
		return err
	}
	shares, groups := c.shares(), c.byGroup()
	for i, h := range s.rig.hosts {
		s.say("rows in %s       %d in its own replicas", h.name, shares[i].rows)
	}
	equal := true
	for _, a := range c[0] {
		b := groups[a.Group][1]
		equal = equal && a.Digest == b.Digest
		s.say("group %-3d            applied %d: digest %.16s… on A, %.16s… on B", a.Group, a.Applied, a.Digest, b.Digest)
	}
	s.say("lost                 %d", lost)
	if lost > 0 || !equal || min(shares[0].rows, shares[1].rows) < uint64(total) {
		s.say("VERDICT              FAILED: lost %d, digests equal: %v", lost, equal)
		return errLost
	}
	s.say("VERDICT              every acknowledged row is on both hosts, and both hosts hold the same")
	return nil
}

// missing counts the acknowledged rows that are absent or hold another value. Rows 0 to
// acked[w]-1 of the table of writer w were acknowledged. base is the timestamp of row 0.
func (s *story) missing(ctx context.Context, base int64, acked []int64) (int64, error) {
	const page = 20_000
	var missing int64
	for w, count := range acked {
		found := map[int64]bool{}
		for from := int64(0); from < count; from += page {
			rows, err := s.client.Query(ctx, fmt.Sprintf("SELECT ts, n FROM "+tableName+" WHERE ts >= %d AND ts < %d", w, base+from, base+min(from+page, count)))
			if err != nil {
				return 0, fmt.Errorf("read back: %w", err)
			}
			for i := range rows.Data {
				at, err := time.Parse(time.RFC3339Nano, rows.Text(i, 0))
				n, ok := rows.Int(i, 1)
				if err != nil || !ok {
					return 0, fmt.Errorf("row reads %v", rows.Data[i])
				}
				if row := at.UnixMilli() - base; row == n && row >= 0 && row < count {
					found[row] = true
				}
			}
		}
		missing += count - int64(len(found))
	}
	return missing, nil
}
