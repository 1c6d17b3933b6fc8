package packages

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/test/support/rig"
)

// A clerk corrects the level in the tank's readings, one after the other, and reverts every second correction.
type clerk struct {
	*machines
	client *client.Client
	stop   func()

	// The goroutine owns corrections until stop returns.
	corrections []correction
}

type correction struct {
	rowTime    string
	from, to   string
	isReverted bool
}

func (b *machines) startClerk() *clerk {
	root := b.clients(b.trusted())
	must(b.t, root, "CREATE USER anna PASS '"+rig.Password+"'")
	must(b.t, root, "GRANT READ, WRITE ON plant.* TO anna")
	must(b.t, root, "GRANT READ ON change_log.plant TO anna")

	ctx, cancel := context.WithCancel(b.t.Context())
	var running sync.WaitGroup
	c := &clerk{machines: b, client: b.clientsOf("anna", b.trusted()), stop: func() { cancel(); running.Wait() }}
	b.t.Cleanup(c.stop)
	running.Go(func() {
		for loop.Pause(ctx, 500*time.Millisecond) == nil {
			if err := c.correctNext(); err != nil {
				b.t.Errorf("correction %d: %v", len(c.corrections)+1, err)
				return
			}
		}
	})
	return c
}

// correctNext corrects the next reading, if it has arrived. The new level is on the same side of the alarm's limit.
func (c *clerk) correctNext() error {
	n := len(c.corrections) + 1
	rows, err := c.run(fmt.Sprint("SELECT tbname, _rowts, level, level + 1 FROM plant.tanks WHERE n = ", n))
	if err != nil || len(rows.Data) == 0 {
		return err
	}

	x := correction{rowTime: rows.Text(0, 1), from: rows.Text(0, 2), to: rows.Text(0, 3), isReverted: n%2 == 0}
	_, err = c.run(fmt.Sprintf("INSERT INTO plant.`%s` (_ts, level) VALUES ('%s', %s)", rows.Text(0, 0), x.rowTime, x.to))
	if err == nil && x.isReverted {
		_, err = c.run("REVERT plant.tanks WHERE account = 'anna' AND row_time = '" + x.rowTime + "'")
	}
	c.corrections = append(c.corrections, x)
	return err
}

// run repeats a statement for two minutes, as the manual tells people to do after an error.
func (c *clerk) run(statement string) (*client.Rows, error) {
	for began := time.Now(); ; time.Sleep(time.Second) {
		rows, err := c.client.Query(context.Background(), statement)
		if err == nil || time.Since(began) > 2*time.Minute {
			return rows, err
		}
		c.t.Logf("%s: %s: %v", time.Now().UTC().Format(time.TimeOnly), statement, err)
	}
}

// check stops the clerk. Each reading must have its last level, and each change a record.
// Telegraf may have resent a reading after its correction. That is a change too, and must have a record.
func (c *clerk) check() {
	c.stop()
	root := c.clients(c.trusted())
	levels, records := map[string]string{}, map[string]bool{}
	rows := must(c.t, root, "SELECT _rowts, level FROM plant.tanks")
	for i := range rows.Data {
		levels[rows.Text(i, 0)] = rows.Text(i, 1)
	}
	for _, row := range must(c.t, root, "SELECT row_time, account, old_value, new_value, is_revert FROM change_log.plant").Data {
		records[fmt.Sprint(row)] = true
	}

	resent := 0
	for _, x := range c.corrections {
		has := func(account, from, to string, isRevert bool) bool {
			return records[fmt.Sprint([]any{x.rowTime, account, from, to, isRevert})]
		}
		isResent := has("line2", x.to, x.from, false)
		want := x.to
		if x.isReverted || isResent {
			want = x.from
		}
		if isResent {
			resent++
		}

		isRecorded := has("anna", x.from, x.to, false) && (!x.isReverted || isResent || has("anna", x.to, x.from, true))
		if got := levels[x.rowTime]; got != want || !isRecorded {
			c.t.Errorf("%+v: got the level %s, want %s; has its records: %v", x, got, want, isRecorded)
		}
	}
	c.t.Logf("%d corrections have %d distinct records; Telegraf has overwritten %d", len(c.corrections), len(records), resent)
	if len(c.corrections) == 0 {
		c.t.Error("the clerk has corrected nothing")
	}
}
