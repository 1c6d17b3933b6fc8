package main

import (
	"errors"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/core"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	metacommand "github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
)

// master is a shell around the real planner, like mnode.Master. It passes the status of the
// simulated hosts to plan.Next, and performs the actions on the simulated groups.
//
// The metadata is one View outside the simulated log. The planner runs only while the mnode commits,
// and only hosts that reach the mnode's leader act on the View. Hosts never delete a replica.
type master struct {
	cluster *cluster
	view    *meta.View
	facts   *plan.Facts     // replaced in each term of the mnode
	term    id.Term         // of facts
	acks    int             // the mnode's acknowledgements at the last round
	idle    bool            // the last plan was empty, and the View has not changed since
	unsafe  map[string]bool // the objects of the alarm SiteUnsafe, for the current View
	skipped time.Duration   // added to the planner's clock, to shorten its waits
	keyed   bool            // the arbitrators prove the enrolment key
}

const (
	statusInterval = 100 * ms
	rootHash       = "$argon2id$v=19$m=19456,t=2,p=1$AAAAAAAAAAAAAAAAAAAAAA$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA"
)

func (b *box) endPoint() string { return b.name + ":6030" }

// startMaster creates the mnode on the first host, admits the other hosts and starts planning.
// A second arbitrator becomes the spare.
func (cl *cluster) startMaster() *master {
	m := &master{cluster: cl, view: &meta.View{}}
	cl.bootstrapGroup(id.Mnode, cl.hosts[:1], nil)
	setting := cl.arb().endPoint()
	if len(cl.arbs) > 1 {
		setting += "," + cl.arbs[1].endPoint()
	}
	m.mustApply(metacommand.BootstrapCluster{
		Cluster: clusterID, Name: "sim", Secret: peer.Secret{1}, RootHash: rootHash, Level: level.Newest,
		EndPoint: cl.hosts[0].endPoint(), UUID: cl.hosts[0].uuid, Arbitrator: setting, Witness: cl.arb().uuid,
	})
	m.mustApply(metacommand.SetBalance{Switch: meta.BalanceOff}) // S1 must not depend on balancing
	for i, h := range cl.hosts {
		if i > 0 {
			m.mustApply(metacommand.CreateDnode{EndPoint: h.endPoint()})
			m.mustApply(metacommand.AdmitDnode{EndPoint: h.endPoint(), UUID: h.uuid, Vouched: true})
		}
		m.mustApply(metacommand.SetLabels{Dnode: h.number, Labels: meta.Labels{Site: string(h.site)}})
	}
	cl.master = m
	m.round()
	return m
}

func (m *master) now() time.Time {
	return time.Unix(1_800_000_000, 0).UTC().Add(m.cluster.now + m.skipped)
}

// apply applies c to the View, and checks S1.
func (m *master) apply(c metacommand.Command) error {
	m.view, m.idle = m.view.Clone(), false
	err := metacommand.Envelope{At: m.now(), Command: c}.Apply(m.view, m.view.Index+1, 1).Error()
	m.cluster.tracef("metadata: %T%+v, error %v", c, c, err)
	m.unsafe = m.reportedUnsafe()
	for _, record := range m.view.Groups {
		m.checkEvenOrReported(m.track(record))
	}
	return err
}

func (m *master) mustApply(c metacommand.Command) {
	if err := m.apply(c); err != nil {
		m.cluster.fail("metadata", "%T is rejected: %v", c, err)
	}
}

// track registers a new group, and the replica IDs of new members, with the checker.
func (m *master) track(record meta.Group) *group {
	cl := m.cluster
	g := cl.group(record.ID)
	if g == nil {
		g = cl.newGroup(record.ID)
		var voters []id.Replica
		for _, x := range record.Founders {
			voters = append(voters, x.Replica)
			g.initial = append(g.initial, core.Member{Replica: x.Replica, UUID: x.UUID, Witness: x.Witness})
		}
		g.setInitialVoters(voters...)
	}
	for _, x := range record.Members {
		i := slices.IndexFunc(cl.net.boxes, func(b *box) bool { return b.uuid == x.UUID || slices.Contains(b.formerUUIDs, x.UUID) })
		g.assignments[x.Replica] = assignment{box: cl.net.boxes[i], uuid: x.UUID, witness: x.Witness}
	}
	g.dropped = record.State != meta.Formed
	return g
}

// reaches reports whether h and b are running and can exchange messages.
func (h *host) reaches(b *box) bool {
	n := h.cluster.net
	return h.up && !h.paused && b.up && !b.paused && (b == &h.box || !n.path(&h.box, b).cut && !n.path(b, &h.box).cut)
}

// ifConnected returns u if h has a connection to that directory, and otherwise zero.
func (h *host) ifConnected(u id.UUID) id.UUID {
	n := h.cluster.net
	if b := n.locate(&h.box, u); b == nil || n.path(&h.box, b).conn == 0 {
		return id.UUID{}
	}
	return u
}

func (m *master) arbitratorAt(endPoint string) *witness {
	arbs := m.cluster.arbs
	return arbs[slices.IndexFunc(arbs, func(a *witness) bool { return a.endPoint() == endPoint })]
}

func (m *master) activeArbitrator() *witness { return m.arbitratorAt(m.view.Arbitrator.EndPoint) }

func (m *master) responseOf(a *witness) plan.ArbitratorResponse {
	return plan.ArbitratorResponse{EndPoint: a.endPoint(), UUID: a.uuid, Keyed: m.keyed, At: m.now()}
}

// round collects reports and performs one plan, if the mnode has committed since the last round.
func (m *master) round() {
	cl, now := m.cluster, m.now()
	cl.after(cl.between(statusInterval/4, statusInterval), m.round)
	mnode := cl.group(id.Mnode)
	leader := mnode.leader()
	if leader == nil || leader.paused || mnode.acks == m.acks {
		return
	}
	m.acks = mnode.acks
	if m.term != mnode.servingTerm {
		m.term, m.facts = mnode.servingTerm, &plan.Facts{
			NumOfMnodes: 3, Interval: statusInterval, MasterSince: now, Hosts: map[id.Host]plan.ReceivedReport{},
			Enrolled: map[plan.Enrollment]bool{}, Retired: map[plan.Enrollment]bool{},
			ChangeRequestedAt: map[id.Group]time.Time{},
		}
	}
	for _, h := range cl.hosts {
		if leader.reaches(&h.box) {
			m.facts.Hosts[h.number] = plan.ReceivedReport{Report: m.reconcileHost(h), At: now}
		}
	}
	m.facts.Linked = map[id.UUID]bool{}
	for _, a := range m.view.Former {
		m.facts.Linked[a.UUID] = !leader.ifConnected(a.UUID).IsZero()
	}
	if a := m.activeArbitrator(); leader.reaches(&a.box) {
		m.facts.Arbitrator = m.responseOf(a)
	}
	m.facts.Prune(now, m.view)
	actions, tasks := plan.Next(now, m.view, m.facts)
	if m.idle = len(actions)+len(tasks) == 0; !m.idle {
		cl.tracef("%s plans %+v, tasks %+v", leader.name, actions, tasks)
	}
	for _, a := range actions {
		m.perform(leader, a)
	}
}

// reconcileHost creates and forms the replicas that the View assigns to h, and returns its report.
func (m *master) reconcileHost(h *host) plan.Report {
	r := plan.Report{
		Dnode: h.number, UUID: h.uuid, Level: level.Newest, Done: m.view.Index, Seen: m.view.Index,
		Settings:   map[string]string{plan.SettingArbitrator: m.view.Arbitrator.Configured},
		Arbitrator: h.ifConnected(m.view.Arbitrator.UUID), Spare: h.ifConnected(m.view.Spare.UUID),
	}
	for _, record := range m.view.Groups {
		member, assigned := record.MemberByUUID(h.uuid)
		if !assigned || record.State == meta.Dropping {
			continue
		}
		h.create(m.cluster.group(record.ID), member.Replica, member.Joining)
		if s := h.status(record.ID); s.Group != 0 && h.store.durable[record.ID] != nil {
			r.Groups = append(r.Groups, plan.GroupReport{Status: s, Epoch: record.Epoch})
			if record.State == meta.Formed && !s.Formed {
				h.post(core.Form{Group: record.ID})
			}
		}
	}
	return r
}

// perform starts one action of the mnode's leader. If it fails, a later plan repeats it.
func (m *master) perform(leader *host, action plan.Action) {
	cl := m.cluster
	hostOf := func(u id.UUID) *host { d, _ := m.view.DnodeOf(u); return cl.hosts[d.ID-1] }
	switch a := action.(type) {
	case plan.Propose:
		_ = m.apply(a.Command)
	case plan.Enroll:
		q, facts := cl.newRequest(leader, cl.group(a.Group)), m.facts
		q.onDone = func(err error) {
			switch {
			case errors.Is(err, core.ErrRetired), err == nil && a.Retire:
				facts.Retired[a.Enrollment] = true
			case err == nil:
				facts.Enrolled[a.Enrollment] = true
			}
		}
		leader.post(core.EnrollWitness{Group: a.Group, To: a.Replica, Witness: a.Witness, Retire: a.Retire, Ticket: q.ticket})
	case plan.ProbeArbitrator:
		if w := m.arbitratorAt(a.EndPoint); leader.reaches(&w.box) {
			m.facts.Probed = map[string]plan.ArbitratorResponse{a.EndPoint: m.responseOf(w)}
		}
	case plan.Change:
		m.facts.ChangeRequestedAt[a.Group] = m.now()
		if h := hostOf(a.Leader); leader.reaches(&h.box) {
			q := cl.newRequest(h, cl.group(a.Group))
			q.onDone = func(error) {}
			h.post(core.ChangeMembers{Group: a.Group, Ticket: q.ticket, Change: a.Change})
		}
	case plan.Transfer:
		if h := hostOf(a.Leader); leader.reaches(&h.box) {
			h.post(core.Transfer{Group: a.Group, To: a.To})
		}
	default:
		cl.fail("metadata", "the action %q is not simulated", a.Key())
	}
}
