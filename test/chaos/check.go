package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// recoveryTimeout is how long a healed cluster may take to accept writes, and to bring its
// replicas into agreement.
const recoveryTimeout = 30 * time.Second

// awaitWrites waits until every writer has received a new acknowledgement.
func (cl *cluster) awaitWrites(ctx context.Context) error {
	if err := await(ctx, recoveryTimeout, cl.writesProgress()); err != nil {
		return fmt.Errorf("after healing: %w", err)
	}
	return nil
}

// writesProgress returns a check that passes once every writer has written a row after this call.
func (cl *cluster) writesProgress() func() error {
	before := make([]int64, len(cl.load.writers))
	for i, x := range cl.load.writers {
		before[i] = x.acked.Load()
	}
	return func() error {
		for i, x := range cl.load.writers {
			if x.acked.Load() <= before[i]+1 { // one may have been in flight
				return fmt.Errorf("%s accepts no rows", x.table)
			}
		}
		return nil
	}
}

// await retries f until it succeeds. After the timeout it returns the last error.
func await(ctx context.Context, timeout time.Duration, f func() error) error {
	end := time.Now().Add(timeout)
	for {
		err := f()
		if err == nil || ctx.Err() != nil {
			return err
		}
		if time.Now().After(end) {
			return fmt.Errorf("not within %v: %w", timeout, err)
		}
		time.Sleep(50 * time.Millisecond)
	}
}

type replica struct {
	Group    uint32 `json:"vgroup"`
	Database string `json:"database"`
	Role     string `json:"role"`
	Applied  uint64 `json:"applied"`
	Rows     int64  `json:"rows"`
	Digest   string `json:"digest"`
	Fault    string `json:"fault"`
}

// checkReplicas checks that the two replicas of each vgroup are equal and hold exactly the
// acknowledged rows.
func (cl *cluster) checkReplicas(a, b map[uint32]replica) error {
	return errors.Join(compareReplicas(a, b), cl.checkRowCount(a), cl.checkRowCount(b))
}

// compareReplicas compares the replicas of two hosts.
func compareReplicas(a, b map[uint32]replica) error {
	if len(a) != len(b) {
		return fmt.Errorf("host A holds %d replicas, B %d", len(a), len(b))
	}
	for g, x := range a {
		y, found := b[g]
		switch {
		case !found:
			return fmt.Errorf("vgroup %d is on A only", g)
		case x.Applied != y.Applied:
			return fmt.Errorf("vgroup %d: A has applied %d, B %d", g, x.Applied, y.Applied)
		case x.Digest != y.Digest:
			return fmt.Errorf("vgroup %d: digests differ at index %d: A %d rows, B %d rows", g, x.Applied, x.Rows, y.Rows)
		}
	}
	return nil
}

// checkRowCount compares the number of rows in one set of replicas with the number acknowledged.
func (cl *cluster) checkRowCount(list map[uint32]replica) error {
	var rows int64
	for g, x := range list {
		if x.Fault != "" {
			return fmt.Errorf("vgroup %d: %s", g, x.Fault)
		}
		switch x.Database {
		case "d":
			rows += x.Rows
		case registerDatabase: // checked through its history instead
		case flowDatabase: // its rows expire; see spaceScenario
		case "change_log": // it has the replaced values of the registers
		default:
			if cl.load.mayBeCreatedLate(x.Database) {
				fmt.Printf("database %s was created after its drop by an abandoned request; dropping it again\n", x.Database)
				cl.load.drop(x.Database)
			}
			return fmt.Errorf("vgroup %d of database %q is still there", g, x.Database)
		}
	}
	if want := cl.load.acknowledged(); rows != want {
		return fmt.Errorf("%d rows on a host, %d were acknowledged", rows, want)
	}
	return nil
}

// replicas returns a host's local replicas, by vgroup.
func (cl *cluster) replicas(ctx context.Context, name string) (map[uint32]replica, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+cl.EndPoint(name)+"/api/v1/vnodes", nil)
	if err != nil {
		return nil, err
	}
	req.SetBasicAuth("root", rig.Password)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("vnodes of %s: %s", name, resp.Status)
	}
	var answer struct{ Vnodes []replica }
	if err := json.NewDecoder(resp.Body).Decode(&answer); err != nil {
		return nil, fmt.Errorf("vnodes of %s: %w", name, err)
	}
	list := map[uint32]replica{}
	for _, v := range answer.Vnodes {
		list[v.Group] = v
	}
	return list, nil
}
