package main

import (
	"maps"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/arbitrator"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/wal"
	"github.com/tarbitrator/tarbitrator/internal/wal/waltest"
)

// lastSeenInterval is how often a host announces its log sequence and saves the sequences that
// it has received, as node/host does.
const lastSeenInterval = 5 * time.Second

// directory is the content of a data directory apart from the log (R42): its lineage, and the
// last seen state of other directories. Both files are replaced atomically, so a crash leaves
// either the old or the new version.
type directory struct {
	lineage   peer.Lineage
	savedSeen map[id.UUID]peer.LastSeen
	stale     bool // a peer has refused the directory as stale
}

func (d *directory) clone() directory {
	return directory{d.lineage, maps.Clone(d.savedSeen), d.stale}
}

// recordStart adds this start to the lineage. It runs before any message is sent.
func (h *host) recordStart() {
	found := h.store.log.StartSequence()
	if found < h.dir.lineage.Sequence {
		h.cluster.fail("R42", "%s: the log ends at batch %d, start %d had found %d", h.name, found, h.dir.lineage.Boot, h.dir.lineage.Sequence)
	}
	h.dir.lineage = h.dir.lineage.Next(h.cluster.rng.Uint64(), found)
	h.seen, h.announcedSeq = maps.Clone(h.dir.savedSeen), 0
	h.later(lastSeenInterval, h.announcePeriodically)
}

// announcePeriodically announces the log sequence to all peers and saves the sequences received
// from them, once per lastSeenInterval.
func (h *host) announcePeriodically() {
	h.later(lastSeenInterval, h.announcePeriodically)
	if h.paused {
		return
	}
	h.announceSequence()
	h.saveLastSeen()
}

func (h *host) announceSequence() {
	if now := h.store.log.LastDataSequence(); now > h.announcedSeq {
		h.announcedSeq = now
		for _, o := range h.cluster.net.boxes {
			h.cluster.net.sendSequence(&h.box, o, h.announcedSeq)
		}
	}
}

// saveLastSeen saves h.seen after a short delay. A crash before that leaves the old file.
func (h *host) saveLastSeen() {
	h.later(h.cluster.between(100*time.Microsecond, 3*time.Millisecond), func() { h.dir.savedSeen = maps.Clone(h.seen) })
}

// verify completes a handshake. It returns an error unless the lineage of other continues the one
// last seen.
func (h *host) verify(other *box, l peer.Lineage) error {
	was := h.seen[other.uuid]
	now, err := was.Verify(l)
	if err == nil {
		h.seen[other.uuid] = now
	}
	if now.Start != was.Start {
		h.saveLastSeen()
	}
	return err
}

// recordGeneration records the arbitrator's generation, which its answers carry (R30).
func (h *host) recordGeneration(from *box, messages []peer.Message) {
	if !from.witness || h.paused {
		return
	}
	generation := uint64(0)
	for i := range messages {
		if a := messages[i].Answer; a != nil {
			generation = max(generation, a.Generation)
		}
	}
	h.recordSequence(from.remote(), generation)
}

// recordSequence records the log sequence of another directory.
func (h *host) recordSequence(from peer.Remote, sequence uint64) {
	x := h.seen[from.UUID]
	if x.ObserveSequence(from.Start, sequence) {
		h.seen[from.UUID] = x
	}
}

// refused stops the host permanently after a peer has refused its directory as stale (R42).
func (h *host) refused(by *box, why error) {
	if !h.copied {
		h.cluster.fail("R42", "%s refuses %s, which was neither restored nor cloned: %v", by.name, h.name, why)
	}
	h.cluster.tracef("%s is refused by %s: %v", h.name, by.name, why)
	h.dir.stale = true
	h.end(true, func() { h.cluster.net.notifyClose(&h.box) })
}

// ---- arbitrators, which keep this state in the real store ----

// generationInterval is how often an arbitrator announces its store's generation to the hosts, as
// package arbitrator does.
const generationInterval = 15 * time.Second

// recordSender records the sender of a frame. It adopts an unknown cluster if the frame enrolls or
// retires a replica.
func (a *witness) recordSender(e arbitrator.Received) {
	from := a.cluster.net.locate(&a.box, e.From)
	if _, known := a.store.VotesKeys(clusterID); !known {
		enrols := slices.ContainsFunc(e.Messages, func(m peer.Message) bool {
			return (m.Kind == peer.KindEnroll || m.Kind == peer.KindRetire) && m.Enroll.Witness == a.uuid
		})
		if !enrols {
			return
		}
		op, ok := a.store.RegisterCluster(clusterID, peer.VotesKeys{})
		if !ok {
			a.cluster.fail("face", "%s has no capacity for its first cluster", a.name)
		}
		a.append([]wal.Op{op})
	}
	if op, changed := a.store.RecordHost(from.remote()); changed && a.up {
		a.append([]wal.Op{op})
	}
}

func (a *witness) verify(other *box, l peer.Lineage) error {
	_, err := a.store.Verify(clusterID, other.uuid, l)
	return err
}

func (a *witness) recordSequence(from peer.Remote, sequence uint64) {
	a.store.RecordSequence(from, sequence)
}

// refused handles a host's refusal of the arbitrator's directory as stale: the machine taints its
// records (R30).
func (a *witness) refused(by *box, why error) {
	if !a.copied {
		a.cluster.fail("R30", "%s refuses %s, which was neither restored nor cloned: %v", by.name, a.name, why)
	}
	a.cluster.tracef("%s is refused by %s: %v", a.name, by.name, why)
	a.post(arbitrator.RolledBack{Cluster: clusterID})
}

func (a *witness) saveLastSeen() {
	a.later(lastSeenInterval, a.saveLastSeen)
	if ops := a.store.TakeUnsavedHosts(); !a.paused && len(ops) > 0 {
		a.append(ops)
	}
}

func (a *witness) announceGeneration() {
	a.later(generationInterval, a.announceGeneration)
	if g := a.machine.Generation(); !a.paused && g > a.announcedSeq {
		a.announcedSeq = g
		for _, o := range a.cluster.net.boxes {
			a.cluster.net.sendSequence(&a.box, o, g)
		}
	}
}

// ---- backups and clones ----

// backup is a copy of a host's whole directory.
type backup struct {
	disk   *waltest.Disk
	dir    directory
	states map[id.Group]checkpointed
	taken  time.Duration
}

type checkpointed struct {
	index     id.Index
	state     state
	snapshots map[id.Index]storedSnapshot // received, but not installed yet; the log may refer to one
}

// cloneDisk copies a disk as processes currently see it.
func cloneDisk(d *waltest.Disk, cl *cluster) *waltest.Disk {
	c := d.Clone(cl.rng.Uint64())
	c.Kill() // the process that wrote the original does not have the clone open
	return c
}

// backup copies the directory in its current state, even if the host is running.
func (h *host) backup() *backup {
	b := &backup{cloneDisk(h.store.disk, h.cluster), h.dir.clone(), map[id.Group]checkpointed{}, h.cluster.now}
	for g, r := range h.replicas {
		b.states[g] = checkpointed{r.durable, r.durableState.clone(), maps.Clone(r.snapshots)}
	}
	return b
}

// restore replaces the directory of a dead host with a backup. State machines restart from the
// checkpoints in its log.
func (h *host) restore(b *backup) {
	h.cluster.tracef("%s is restored from a backup that is %v old", h.name, h.cluster.now-b.taken)
	h.mayFail, h.copied = true, true
	h.dir = b.dir.clone()
	h.store.replace(cloneDisk(b.disk, h.cluster))
	for g, r := range h.replicas {
		if c, ok := b.states[g]; ok && h.store.durable[g] != nil {
			r.durable, r.durableState, r.recent = c.index, c.state.clone(), nil
			r.snapshots = maps.Clone(c.snapshots)
		} else {
			delete(h.replicas, g)
		}
	}
}

// startClone starts a second host from a backup of h, at another address.
func (h *host) startClone(b *backup) *host {
	t := h.cluster.newStoppedHost(h.name + "'")
	t.uuid, t.number = h.uuid, h.number
	for g, r := range h.replicas {
		t.replicas[g] = &replica{group: r.group, host: t, id: r.id, snapshots: map[id.Index]storedSnapshot{}, captures: map[id.UUID]*snapshotSource{}}
	}
	t.restore(b)
	t.start()
	return t
}

// witnessBackup is a copy of an arbitrator's directory, with its expected contents.
type witnessBackup struct {
	disk     *waltest.Disk
	durable  records
	unsynced []arbitrator.Write
	taken    time.Duration
}

// backup copies the directory in its current state, even if the arbitrator is running.
func (a *witness) backup() *witnessBackup {
	return &witnessBackup{cloneDisk(a.disk, a.cluster), maps.Clone(a.durable), slices.Clone(a.unsynced), a.cluster.now}
}

// restore replaces the directory of a dead arbitrator with a backup.
func (a *witness) restore(b *witnessBackup) {
	a.cluster.tracef("%s is restored from a backup that is %v old", a.name, a.cluster.now-b.taken)
	a.copied = true
	a.formerRecords[a.uuid] = a.durable
	a.disk, a.durable, a.unsynced = cloneDisk(b.disk, a.cluster), maps.Clone(b.durable), slices.Clone(b.unsynced)
}
