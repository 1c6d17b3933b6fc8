package disk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync/atomic"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/node/rpc"
	"github.com/tarbitrator/tarbitrator/vnode"
	"github.com/tarbitrator/tarbitrator/vnode/store"
)

// This file supports the repair of damaged ranges, which are rows that a disk has lost. The vnodes
// do the repairs. The host lets them fetch the rows from other replicas, and reports the damage.

// MethodRepair fetches repair data for damaged ranges from any replica. See docs/internals/format/store.md.
const MethodRepair = "vgroup.patch"

// MethodAcceptLoss asks the leader of a vgroup to run vnode.Vnode.AcceptLoss.
const MethodAcceptLoss rpc.JSON[rpc.None, rpc.None] = "vgroup.acceptloss"

// A Repairer checks that this host's files exist, and connects the repairs of its replicas to the other hosts.
type Repairer struct {
	Host   Host
	Groups Groups
	WAL    interface{ TakeDamage() error }
	WALDir string
	Log    *slog.Logger

	recent atomic.Pointer[hostDamage] // written by Run
}

// hostDamage is damage outside the replicas' directories. The host repairs it without help.
type hostDamage struct {
	problem  string
	lastSeen time.Time
}

const (
	// damageInterval is how often the replicas are checked for damage. A quicker repair moves no leader.
	damageInterval = 5 * time.Second
	// hostDamageHold is how long a hostDamage is reported after its repair, so that monitoring sees it.
	hostDamageHold = time.Minute
)

// Run checks the files until ctx ends. It reports to the Raft groups whether this host has rows that it cannot read.
// Reads go to the leader, so another host should then lead (R44 in docs/internals/quorum.md).
func (r *Repairer) Run(ctx context.Context) error {
	for wait := time.Duration(0); loop.Pause(ctx, wait) == nil; wait = damageInterval {
		r.checkFiles(ctx)
		damaged := false
		for _, v := range r.Host.Vnodes() {
			damaged = damaged || v.Damage().Ranges > 0
		}
		r.Groups.DiskDamaged(damaged)
	}
	return nil
}

// checkFiles starts the repair of files that have disappeared under the running host.
func (r *Repairer) checkFiles(ctx context.Context) {
	if _, err := os.Stat(r.WALDir); err != nil {
		return // the WAL stops the host; do not refill a directory that was emptied or unmounted
	}
	walDamage := r.WAL.TakeDamage()
	if damage := errors.Join(walDamage, r.Host.RepairFiles()); damage != nil {
		previous := r.recent.Swap(&hostDamage{damage.Error(), time.Now()})
		if previous == nil || previous.problem != damage.Error() {
			r.Log.Warn("file is damaged", "detail", damage)
		}
	}
	for _, v := range r.Host.Vnodes() {
		v.FlushIf(func(id.Index) bool { return walDamage != nil }) // memory may have the only copy
		if err := v.CheckFiles(ctx); err != nil {
			r.Log.Debug("checking the files of a replica failed", "group", v.Group(), "err", err)
		}
	}
}

// Peers returns a MethodRepair client for each data replica of g on another host.
func (r *Repairer) Peers(g id.Group) (list []vnode.Peer) {
	view := r.Host.View()
	group, _ := view.Group(g)
	for _, m := range group.Members {
		d, _ := view.Dnode(m.Dnode)
		replaced := d.UUID != m.UUID // by RESTORE DNODE; it stays a member until its successor has the rows
		if m.Witness || replaced || m.UUID == r.Host.Self() {
			continue
		}
		list = append(list, func(ctx context.Context, request []byte) ([]byte, error) {
			answer, err := r.Host.Ask(ctx, m.UUID, g, MethodRepair, request)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", status.DnodeName(m.Dnode), err)
			}
			return answer, nil
		})
	}
	return list
}

// Serve handles MethodRepair. The files of a replaced replica may have the only intact copy, so it returns the first
// response without a lost range from the running replica or from those files. Failing that, it returns the first of all.
func (r *Repairer) Serve(_ context.Context, _ id.UUID, g id.Group, request []byte) (first []byte, err error) {
	dirs, err := r.Host.StoppedDirs(g)
	var sources []func() ([]byte, error)

	// A new replica that is still empty would report no rows, and ACCEPT LOSS would conclude that there are none to fetch.
	if v, ok := r.Host.AnyVnode(g); ok && (len(dirs) == 0 || v.AppliedHLCTime() > 0) {
		sources = append(sources, func() ([]byte, error) { return v.RepairData(request) })
	}
	view := r.Host.View()
	group, _ := view.Group(g)
	db, _ := view.Database(group.Database)
	for _, dir := range dirs {
		cfg := vnode.Config{Dir: dir, Group: g, Cluster: view.Cluster.ID, Precision: db.Options.TimeUnit(), Keep: db.Options.FirstKeep()}
		sources = append(sources, func() ([]byte, error) { return vnode.RepairDataIn(cfg, request, r.Log) })
	}

	for _, source := range sources {
		response, sourceErr := source()
		switch {
		case sourceErr != nil:
			err = cmp.Or(err, sourceErr)
		case hasNoLostRange(request, response):
			return response, nil
		case first == nil:
			first = response
		}
	}
	if first == nil {
		return nil, cmp.Or(err, consensus.ErrNoGroup)
	}
	return first, nil
}

// hasNoLostRange reports whether the sender of a response to MethodRepair could read all rows of the request.
func hasNoLostRange(request, response []byte) bool {
	q, err := store.ParseRepairRequest(request)
	if err != nil {
		return false
	}
	data, err := q.ParseResponse(response)
	return err == nil && len(data.Lost) == 0
}

// AcceptLoss handles MethodAcceptLoss.
func (r *Repairer) AcceptLoss(ctx context.Context, g id.Group, none rpc.None) (rpc.None, error) {
	v, ok := r.Host.Vnode(g)
	if !ok {
		return none, consensus.ErrNoGroup
	}
	if err := v.CheckLeader(); err != nil {
		return none, err
	}
	if err := v.AcceptLoss(ctx); err != nil {
		return none, meta.Errorf(errcode.Invalid, "ACCEPT LOSS in vgroup %d: %v; "+
			"repeat the statement when all hosts are online and have caught up. "+
			"Replace a host that is permanently lost first", g, err)
	}
	return none, nil
}

const repairingAction = "nothing yet: the file is being repaired. " +
	"If this persists, see the log of that host for the reason; if it recurs, check the disk"

// Findings returns a finding for each local replica with damaged files, and one for other files. host names this host.
func (r *Repairer) Findings(host string) (found []alarm.Finding) {
	if d := r.recent.Load(); d != nil && time.Since(d.lastSeen) < hostDamageHold {
		found = append(found, alarm.Finding{Code: alarm.DiskDamaged, Object: host, Description: d.problem, Action: repairingAction})
	}
	for _, v := range r.Host.Vnodes() {
		if d := v.Damage(); d.Problem != "" {
			g, _ := r.Host.View().Group(v.Group())
			f := alarm.Finding{Code: alarm.DiskDamaged, Object: fmt.Sprintf("vgroup %d on %s", v.Group(), host)}
			f.Description, f.Action = explainDamage(d, g.Database, len(r.Peers(v.Group())) == 0)
			found = append(found, f)
			if d.Ranges > 0 { // the repair needs a person
				f.Code = alarm.RowsUnreadable
				found = append(found, f)
			}
		}
	}
	return found
}

// explainDamage returns the alarm text and remedy for a damaged replica.
func explainDamage(d vnode.Damage, database string, singleReplica bool) (description, action string) {
	if d.Ranges == 0 {
		return d.Problem, repairingAction
	}
	description = fmt.Sprintf("%s cannot be read or fetched (%s); all others are served. %s", d.Rows(), d.Reason, d.Problem)
	action = "keep this disk, and bring back the other host if it is offline: the rows are then fetched from there. If this alarm remains"
	if singleReplica {
		action = "there is no other replica of this vgroup. If the disk does not recover"
	}
	action += ", give up the lost rows and restore them from a backup (tnode help repair/disks#accept-a-loss). " +
		"This keeps every readable row: "
	return description, action + (&sql.AcceptLoss{Database: database}).String()
}
