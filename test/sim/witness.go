package main

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"runtime/debug"
	"time"

	"github.com/tarbitrator/tarbitrator/arbitrator"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/internal/wal/waltest"
)

// witness is an arbitrator process: the shell around an arbitrator.Machine. Its real store runs on
// a simulated disk that models process death and power loss.
type witness struct {
	box
	machine  *arbitrator.Machine // nil while the process is dead
	inbox    []arbitrator.Event
	stepping bool

	disk      *waltest.Disk
	store     *arbitrator.Store
	written   uint64 // Seq of the last Write that was appended
	needsSync bool   // operations were appended since the last flush
	syncing   bool
	slow      time.Duration // added to every sync

	// The store must contain durable, followed by any prefix of unsynced.
	durable       records
	unsynced      []arbitrator.Write
	formerRecords map[id.UUID]records // contents of directories before they were wiped or restored
	forgotten     records             // the records that tarbitrator forget has found

	durableSurvivors map[id.Cluster]arbitrator.Survivor
	tools            map[id.UUID]*recoverTool // running tools, by directory

	enrolled map[arbitrator.Key]bool // enrollments that this directory has received
	removed  bool                    // replaced: never started again
	liar     *liar                   // if set, it responds in place of the machine
	incoming int                     // messages sent to it, to measure idle traffic
}

// newWitness adds an arbitrator with an empty directory.
func (cl *cluster) newWitness(name string) *witness {
	a := &witness{box: cl.box(name, true), forgotten: records{}, formerRecords: map[id.UUID]records{}, tools: map[id.UUID]*recoverTool{}}
	a.onLink = func(*box, peer.LinkState) {}
	a.lineage = func() peer.Lineage { return a.store.Lineage() }
	a.verifyPeer, a.onRefused, a.onSequence = a.verify, a.refused, a.recordSequence
	cl.arbs = append(cl.arbs, a)
	cl.net.add(&a.box)
	a.empty()
	a.start()
	return a
}

// empty gives a dead arbitrator an empty directory.
func (a *witness) empty() {
	a.disk = waltest.NewDisk(a.cluster.rng.Uint64())
	a.durable, a.unsynced, a.enrolled = records{}, nil, map[arbitrator.Key]bool{}
	a.durableSurvivors = map[id.Cluster]arbitrator.Survivor{}
	a.uuid = id.UUID{}
}

// wipe replaces the directory of a dead arbitrator with an empty one. Frames for the old directory
// reach the new one at the same address.
func (a *witness) wipe() {
	a.cluster.tracef("%s is wiped", a.name)
	a.formerRecords[a.uuid] = a.durable
	a.formerUUIDs = append(a.formerUUIDs, a.uuid)
	a.copied = false
	a.empty()
}

func (a *witness) start() {
	if a.up || a.removed {
		return
	}
	a.incarnation++
	a.up, a.paused, a.inbox, a.stepping, a.syncing, a.needsSync = true, false, nil, false, false, false
	store, err := arbitrator.OpenStore(a.disk, logOptions)
	if !a.ok("open the store", err) {
		a.cluster.after(50*time.Millisecond, a.start)
		return
	}
	list := store.Records()
	if err := a.checkStore(list, store.Generation()); err != nil {
		a.cluster.fail("disk", "%s: recovery: %v", a.name, err)
	}
	if a.uuid != store.UUID() && !a.uuid.IsZero() {
		a.cluster.fail("disk", "%s was directory %s, now it is %s", a.name, a.uuid.Short(), store.UUID().Short())
	}
	a.store, a.uuid, a.written = store, store.UUID(), store.Generation()
	if !a.ok("count this start", store.Begin(a.cluster.rng.Uint64())) {
		a.cluster.after(50*time.Millisecond, a.start)
		return
	}
	conf := arbitrator.DefaultConfig()
	if a.cluster.seed%3 == 0 {
		conf.Runs = 1 // as if there had been many elections
	}
	conf.PulseDelay = arbitrator.ServerPulseDelay
	a.machine = arbitrator.NewMachine(conf, a.uuid, a.written, list, a.survivors()...)
	a.cluster.tracef("%s starts with %d records", a.name, len(list))
	a.announcedSeq = 0
	a.later(lastSeenInterval, a.saveLastSeen)
	a.later(generationInterval, a.announceGeneration)
	a.dialAll()
}

// checkStore compares the recovered records with the expected ones. From then on they count as
// durable.
func (a *witness) checkStore(list []arbitrator.Record, generation uint64) error {
	got := records{}
	for _, r := range list {
		got[r.Key] = r
	}
	for _, wr := range a.unsynced {
		if wr.Seq <= generation {
			a.markDurable(wr)
			continue
		}
		for i := range wr.Records { // the last write may be partly present
			if r := wr.Records[i]; reflect.DeepEqual(got[r.Key], r) {
				a.markDurable(arbitrator.Write{Records: wr.Records[i : i+1]})
			}
		}
		for _, k := range wr.Removed {
			if _, there := got[k]; !there {
				delete(a.durable, k)
			}
		}
	}
	a.unsynced = nil
	if !maps.EqualFunc(a.durable, got, func(x, y arbitrator.Record) bool { return reflect.DeepEqual(x, y) }) {
		return fmt.Errorf("found %v of generation %d, want %v", got, generation, a.durable)
	}
	return nil
}

// receive handles a frame addressed to directory to.
func (a *witness) receive(from, to id.UUID, messages []peer.Message) {
	for i := range messages {
		if m := &messages[i]; m.Kind == peer.KindEnroll && to == a.uuid {
			a.enrolled[arbitrator.Key{Cluster: clusterID, Group: m.Group, Replica: m.To}] = true
		}
	}
	if a.liar != nil {
		messages = a.liar.respond(from, messages)
	}
	if a.paused && len(a.inbox) >= maxPausedFrames {
		return
	}
	a.post(arbitrator.Received{Cluster: clusterID, From: from, To: to, Messages: messages, Others: a.present(from)})
}

func (a *witness) post(e arbitrator.Event) {
	if !a.up {
		return
	}
	a.inbox = append(a.inbox, e)
	if !a.stepping && !a.paused {
		a.stepping = true
		a.later(a.cluster.between(time.Microsecond, 15*time.Microsecond), a.step)
	}
}

func (a *witness) step() {
	a.stepping = false
	if a.paused || len(a.inbox) == 0 {
		return
	}
	events := a.inbox
	a.inbox = nil
	for _, e := range events {
		if e, ok := e.(arbitrator.Received); ok {
			a.recordSender(e)
		}
	}
	if !a.up {
		return
	}
	effects := a.stepMachine(events)
	a.cluster.checkInvariants(a.name, a.machine)
	a.perform(effects)
}

func (a *witness) perform(effects []arbitrator.Effect) {
	for _, e := range effects {
		if !a.up {
			return
		}
		switch e := e.(type) {
		case arbitrator.Write:
			a.write(e)
		case arbitrator.Send:
			a.send(e)
		case arbitrator.Report:
			a.cluster.tracef("%s %s %v", a.name, e.Message, e.Args)
		}
	}
	a.scheduleDeadline()
}

// scheduleDeadline steps the machine at its deadline, with an event that changes nothing.
func (a *witness) scheduleDeadline() {
	if !a.up {
		return
	}
	if at, ok := a.machine.Deadline(); ok {
		a.later(at-a.cluster.now, func() { a.post(arbitrator.Synced{}) })
	}
}

func (a *witness) stepMachine(events []arbitrator.Event) []arbitrator.Effect {
	defer func() {
		if p := recover(); p != nil {
			a.cluster.fail("panic", "%s: %v\n%s", a.name, p, debug.Stack())
		}
	}()
	return a.machine.Step(a.cluster.now, events)
}

// write appends a Write to the store and schedules a sync.
func (a *witness) write(e arbitrator.Write) {
	if e.Seq != a.written+1 {
		a.cluster.fail("face", "%s: Write %d after %d", a.name, e.Seq, a.written)
	}
	a.written = e.Seq
	a.unsynced = append(a.unsynced, e)
	a.append(append(a.store.Ops(e), a.store.TakeUnsavedHosts()...))
}

// append appends operations to the log and schedules a sync.
func (a *witness) append(ops []wal.Op) {
	a.ok("append", a.store.Log().Append(ops))
	a.needsSync = true
	if !a.syncing {
		a.syncing = true
		a.later(a.cluster.between(time.Microsecond, 10*time.Microsecond), a.sync)
	}
}

// sync flushes to the kernel, waits for the disk and notifies the machine.
func (a *witness) sync() {
	if a.paused {
		a.later(time.Millisecond, a.sync)
		return
	}
	target := a.written
	a.needsSync = false
	if !a.ok("flush", a.store.Log().Flush()) {
		return
	}
	early := a.cluster.chance(0.5)
	if early && !a.synced(target) {
		return
	}
	a.later(a.slow+a.cluster.between(100*time.Microsecond, 2*time.Millisecond), func() {
		if !early && !a.synced(target) {
			return
		}
		a.post(arbitrator.Synced{Seq: target})
		if a.cluster.chance(0.3) {
			if _, err := a.store.Log().Maintain(); !a.ok("maintain", err) {
				return
			}
		}
		if a.syncing = a.needsSync; a.syncing {
			a.sync()
		}
	})
}

// synced makes everything durable up to Write seq.
func (a *witness) synced(seq uint64) bool {
	a.cluster.checkInvariants(a.name, a.store.Log())
	if !a.ok("sync", a.store.Log().Sync()) {
		return false
	}
	n := 0
	for n < len(a.unsynced) && a.unsynced[n].Seq <= seq {
		a.markDurable(a.unsynced[n])
		n++
	}
	a.unsynced = a.unsynced[n:]
	return true
}

// ok reports whether a disk operation succeeded. If the operation hit the point set by dieAfter,
// the arbitrator dies. Any other error fails the run.
func (a *witness) ok(act string, err error) bool {
	switch {
	case err == nil:
		return true
	case errors.Is(err, waltest.ErrDead):
		a.die(a.cluster.chance(0.5))
	default:
		a.cluster.fail("disk", "%s: %s: %v", a.name, act, err)
	}
	return false
}

// markDurable records one Write as durable and checks its records.
func (a *witness) markDurable(wr arbitrator.Write) {
	for _, s := range wr.Survivors {
		a.durableSurvivors[s.Cluster] = s
	}
	for _, k := range wr.Removed {
		delete(a.durable, k)
	}
	for _, r := range wr.Records {
		was, old := a.durable[r.Key]
		a.durable[r.Key] = r
		a.checkRecord(was, old, &r)
	}
}

func (a *witness) checkRecord(was arbitrator.Record, old bool, r *arbitrator.Record) {
	cl := a.cluster
	if err := r.Check(); err != nil {
		cl.fail("face", "%s: %v", a.name, err)
	}
	if r.Retired || r.Tainted {
		return
	}
	if _, forgotten := a.forgotten[r.Key]; forgotten && (!old || was.Retired) {
		cl.fail("R54", "%s recreates the forgotten replica %d of group %d", a.name, r.Replica, r.Group)
	}
	if old && (r.Term < was.Term || r.Term == was.Term && was.Vote != 0 && r.Vote != was.Vote || r.Commit < was.Commit) {
		cl.fail("R25", "%s: record of group %d goes from term %d vote %d commit %d to term %d vote %d commit %d",
			a.name, r.Group, was.Term, was.Vote, was.Commit, r.Term, r.Vote, r.Commit)
	}
	g := cl.group(r.Group)
	if now, before := lastOf(r), lastOf(&was); g != nil && now != before {
		cl.addToHash(6, uint64(a.index), uint64(r.Group), uint64(now.Index))
		g.checkWitness(r.Replica, r.Term, now)
		for _, h := range cl.hosts {
			cl.checkIfIdle(h, g)
		}
	}
}

func lastOf(r *arbitrator.Record) wal.Position {
	p := wal.Position{Index: r.Commit, Term: r.CommitTerm}
	if n := len(r.Runs); n > 0 {
		p = wal.Position{Index: r.Last, Term: r.Runs[n-1].Term}
	}
	return p
}

// last returns the witness's last durable log position in a group.
func (a *witness) last(g id.Group, r id.Replica) wal.Position {
	rec := a.durable[arbitrator.Key{Cluster: clusterID, Group: g, Replica: r}]
	return lastOf(&rec)
}

// records is the content of a directory.
type records map[arbitrator.Key]arbitrator.Record

// holds reports whether the record of replica r in group g covers entry i with that term.
func (all records) holds(g id.Group, r id.Replica, i id.Index, term id.Term) bool {
	rec, ok := all[arbitrator.Key{Cluster: clusterID, Group: g, Replica: r}]
	if !ok || rec.Retired || rec.Tainted || i > rec.Last {
		return false
	}
	if i <= rec.Commit {
		return true
	}
	if first := rec.Runs[0]; i < first.First { // the term is forgotten, but its vote still requires this entry
		return rec.CommitTerm <= term && term <= first.Term
	}
	at := rec.CommitTerm
	for _, run := range rec.Runs {
		if run.First <= i {
			at = run.Term
		}
	}
	return at == term
}

// send checks the answers and sends them.
func (a *witness) send(e arbitrator.Send) {
	to := a.cluster.net.locate(&a.box, e.To)
	for i := range e.Messages {
		if s := e.Messages[i].RecoveryResponse; s != nil {
			a.answered(e.To, *s)
		}
		a.checkSent(&e.Messages[i])
	}
	a.cluster.sendFrame(&a.box, to, e.To, peer.Beats, e.Messages)
}

// ---- faults ----

func (a *witness) kill()          { a.die(true) }
func (a *witness) powerOff()      { a.die(false) }
func (a *witness) dieAfter(n int) { a.disk.DieAfter(n) }

func (a *witness) die(process bool) {
	if !a.up {
		return
	}
	a.cluster.tracef("%s dies, power off: %t", a.name, !process)
	a.up = false
	a.incarnation++
	a.machine = nil
	if process {
		a.disk.Kill()
	} else {
		a.disk.PowerOff()
	}
	a.cluster.net.notifyDeath(&a.box, process)
}

// forget disconnects the hosts and runs tarbitrator forget --force, as arbitrator.Server.Forget does.
func (a *witness) forget() {
	if !a.up || a.paused {
		return
	}
	if _, known := a.store.VotesKeys(clusterID); !known {
		return
	}
	a.cluster.tracef("%s forgets the cluster", a.name)
	a.cluster.net.notifyClose(&a.box)
	maps.Copy(a.forgotten, a.durable)
	a.machine.Forget(clusterID)
	a.perform(a.stepMachine(nil))
	if a.up {
		a.append([]wal.Op{a.store.DropCluster(clusterID)})
	}
}

func (a *witness) pause() {
	a.cluster.tracef("%s freezes", a.name)
	a.paused = true
}

func (a *witness) resume() {
	if !a.paused {
		return
	}
	a.cluster.tracef("%s resumes", a.name)
	a.paused = false
	if a.up && len(a.inbox) > 0 {
		a.stepping = true
		a.later(time.Microsecond, a.step)
	}
}
