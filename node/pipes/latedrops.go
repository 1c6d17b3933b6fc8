package pipes

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/hlc"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/apply"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/catalog"
)

// This file raises the alarm DROP_HID_NEWER_ROWS in a cluster that receives a pipe (the sink), when a
// DROP or DELETE of the source has hidden rows that the source probably lacked:
//
//   - The source drops a table at 10:00, the pipe is down until 11:00, and clients of the sink write to
//     the table meanwhile.
//   - The source drops a table, and the sink has a longer KEEP.
//   - The source deletes a range, and no pipe had brought it the rows that the sink's clients wrote there.
//
// The alarm lets an operator UNDROP or UNDELETE the rows before they are purged.
//
// The goroutine of LateDrops.Run owns each removalWatch.

const (
	// lateDropInterval is the interval between checks.
	lateDropInterval = time.Second
	// lateDropMargin is how long a DROP or DELETE may take to arrive from another cluster. Rows that
	// are written in that time raise no alarm: a busy table always gets some.
	lateDropMargin = time.Minute
	// backlogMargin exceeds the interval at which a healthy stream advances its retention pin.
	backlogMargin = 15 * time.Second
)

// LateDrops finds the DROPs and DELETEs of other clusters that have hidden rows of this one.
type LateDrops struct {
	Streams *Streams

	found atomic.Pointer[[]alarm.Finding] // immutable; written by Run
}

// Findings returns the result of the last check, with at most one finding for each database. It is
// safe for concurrent use.
func (l *LateDrops) Findings() []alarm.Finding {
	if found := l.found.Load(); found != nil {
		return *found
	}
	return nil
}

// Run checks this host's replicas until ctx ends.
func (l *LateDrops) Run(ctx context.Context) error {
	host := l.Streams.host
	var watches map[id.Group]removalWatch
	for loop.Tick(ctx, lateDropInterval) == nil {
		var found []alarm.Finding
		view := host.View()
		next := map[id.Group]removalWatch{}
		reported := map[string]bool{}
		for _, g := range view.Vgroups("") {
			v, ok := host.Vnode(g.ID)
			if !ok || !view.Serves(g) {
				continue
			}

			db, _ := view.Database(g.Database)
			w := watches[g.ID]
			w.observePipes(v, db.Name, view.PipesOf(db.Name))
			list := w.checkDrops(v, db.Name, l.Streams.SourceKeep(db))
			list = append(list, w.checkDeletes(ctx, v, db.Name, host.Origin())...)
			next[g.ID] = w

			if len(list) > 0 && !reported[db.Name] {
				found = append(found, list[0])
				reported[db.Name] = true
			}
		}

		watches = next
		l.found.Store(&found)
	}
	return nil
}

// removalWatch checks the DROPs and DELETEs of one vgroup. It reads the rows of each once, and again
// only after an error or a change.
type removalWatch struct {
	drops      map[*catalog.Trashed]string // the result of dropLoss
	sourceKeep time.Duration               // the value for which drops was computed
	deletes    map[apply.Deletion]bool     // true if it hides rows that the source probably lacked

	piped     bool      // the database has an outgoing pipe
	currentAt time.Time // when those pipes last had no old entries to ship
	// In their last backlog, the rows written after backlogFrom may have waited until backlogTo.
	backlogFrom, backlogTo time.Time
}

// observePipes records whether an outgoing pipe is stopped or behind.
func (w *removalWatch) observePipes(v *vnode.Vnode, database string, pipes []meta.Pipe) {
	now := v.Now()
	w.piped = len(pipes) > 0
	shipped := now
	stopped := false
	for _, p := range pipes {
		if s := replication.StatusOf(v, p.Number); s.Current >= s.Latest {
			continue
		}
		stopped = stopped || !p.Runs(database)
		if at := v.RetentionPin(p.Number).Confirmed.HLCTime.Time(); at.Before(shipped) {
			shipped = at
		}
	}
	isFirst := w.currentAt.IsZero() // a new pipe has not confirmed anything yet
	if isFirst || now.Sub(shipped) < backlogMargin {
		w.currentAt = now
	}
	// The pin of an idle vgroup is old too, until its next write is confirmed.
	if stopped || now.Sub(w.currentAt) > backlogMargin {
		if shipped.After(w.backlogTo) {
			w.backlogFrom = shipped
		}
		w.backlogTo = now.Add(lateDropInterval)
	}
}

// lackedSince returns the time after which this cluster's writes may not have reached the cluster that
// ran x. ok is false if the pipes were up to date.
func (w *removalWatch) lackedSince(x apply.Deletion) (since hlc.Timestamp, ok bool) {
	ran := time.UnixMilli(x.ID) // rounded down to a second
	switch {
	case !w.piped:
		return 0, true
	case ran.Before(w.backlogTo) && ran.Add(time.Second).After(w.backlogFrom):
		return hlc.At(w.backlogFrom), true
	}
	return 0, x.HLCTime.Time().Sub(ran) > lateDropMargin // an outage that this process has not seen
}

func (w *removalWatch) checkDeletes(ctx context.Context, v *vnode.Vnode, database string, self id.Cluster) (found []alarm.Finding) {
	known := w.deletes
	w.deletes = map[apply.Deletion]bool{}
	for _, x := range v.Deletions("") {
		if !x.Delivered || x.Undone {
			continue
		}
		hides, checked := known[x]
		if since, ok := w.lackedSince(x); ok && !checked {
			var err error
			lacked := func(of block.Version) bool { return of.Origin == self && of.HLCTime > since }
			if hides, err = v.HidesValues(ctx, x, lacked); err != nil {
				continue
			}
		}
		w.deletes[x] = hides
		if hides {
			found = append(found, deleteFinding(database, x))
		}
	}
	return found
}

func (w *removalWatch) checkDrops(v *vnode.Vnode, database string, sourceKeep time.Duration) (found []alarm.Finding) {
	known := w.drops
	if sourceKeep != w.sourceKeep {
		known = nil
	}
	w.sourceKeep = sourceKeep
	w.drops = map[*catalog.Trashed]string{}
	for _, t := range v.Trashed() {
		loss, checked := known[t]
		if !checked {
			var err error
			if loss, err = w.dropLoss(v, t); err != nil {
				continue
			}
		}
		w.drops[t] = loss
		if loss != "" {
			found = append(found, dropFinding(database, t, loss))
		}
	}
	return found
}

// dropLoss describes the rows of t that the source lacked. It returns "" if there are none.
func (w *removalWatch) dropLoss(v *vnode.Vnode, t *catalog.Trashed) (string, error) {
	if newer, err := v.HidesNewerRows(t, lateDropMargin); newer || err != nil {
		return "arrived late, and moved newer rows", err
	}
	ranHere := w.piped && !t.IsFromPipe()
	if w.sourceKeep == 0 || ranHere {
		return "", nil
	}
	if older, err := v.HidesOlderRows(t, w.sourceKeep); !older {
		return "", err
	}
	return "moved rows that are older than the source's KEEP", nil
}

func dropFinding(database string, t *catalog.Trashed, loss string) alarm.Finding {
	d := sql.Dropped{Object: sql.TableName{Database: database, Name: t.Name}, ID: t.Dropped, Stable: t.Stable != nil}
	return alarm.Finding{
		Code: alarm.DropHidNewerRows, Object: "database " + database,
		Description: fmt.Sprintf("a DROP of %s that was run at %s %s to the trash; they are kept until %s",
			d.Object, t.DropTime().Format(time.RFC3339), loss, time.UnixMilli(t.Until).UTC().Format(time.RFC3339)),
		Action: fmt.Sprintf("to keep the rows, run UNDROP %s on this cluster; "+
			"if that has merged them into a new table, or to accept the loss, run PURGE %[1]s", d),
	}
}

func deleteFinding(database string, x apply.Deletion) alarm.Finding {
	d := sql.Dropped{Object: sql.TableName{Database: database, Name: x.Table}, ID: x.ID, Delete: true}
	return alarm.Finding{
		Code: alarm.DropHidNewerRows, Object: "database " + database,
		Description: fmt.Sprintf("a DELETE from %s that another cluster ran at %s removed rows which that cluster probably lacked; "+
			"they are kept until %s",
			d.Object, time.UnixMilli(x.ID).UTC().Format(time.RFC3339), time.UnixMilli(x.Until).UTC().Format(time.RFC3339)),
		Action: fmt.Sprintf("to keep the rows, run %s on this cluster; to accept the loss, run PURGE %s",
			&sql.Undelete{Table: d.Object, ID: x.ID}, d),
	}
}
