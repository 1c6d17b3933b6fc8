package mnode

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
)

// Answer is what a host gets for its report.
type Answer struct {
	Master  id.UUID
	View    []byte    // EncodeView, if newer than what the host has
	Unready           // why the host does not count as ready
	Others  []Relayed // what the other hosts have reported
	// AnswersAgo is how long ago the arbitrator answered the master; negative:
	// never.
	AnswersAgo time.Duration
	Remarks    []Remark // by dnode
	Tasks      []Task   // what is unfinished, the first maxTasks
	// Told is which alarms the master has told people of, so that the next one does not
	// tell them again. Its host fills it in; nil: an older program leads.
	Told []alarm.Told `json:",omitzero"`
}

// maxTasks bounds what an answer lists of what is unfinished: it goes to
// every host with every report.
const maxTasks = 100

// Relayed is a report passed on, with its age.
type Relayed struct {
	Report Report
	Unready
	Ago time.Duration
}

// Report takes a host's report. It is refused by a host that does not lead, and
// to a directory that is no member or has too old a program.
func (s *Master) Report(r Report) (Answer, error) {
	if err := s.leading(); err != nil {
		return Answer{}, err
	}
	now, v := time.Now(), s.mnode.View()
	d, ok := v.DnodeOf(r.UUID)
	if !ok || d.Dropped || d.ID != r.Dnode {
		if next, waits := v.DnodeAt(r.EndPoint); waits && next.UUID.IsZero() && !next.Restoring && d.Dropped {
			s.updateFacts(func(f *Facts) { f.RefusedJoins[next.ID] = now })
		}
		return Answer{}, fail(CodeRefused, "dnode %d with directory %s is no member: it was %s", r.Dnode, r.UUID.Short(), v.whyNoMember(r))
	}
	if refusal := s.tooOld(d.EndPoint, r.Level); refusal != nil {
		return Answer{}, refusal
	}
	h := Heard{Report: r, At: now, Unready: s.mismatch(v, r)}
	if s.hear(d, h) {
		s.log.Warn("a host's settings have changed their fit", "host", d.ID, "reason", h.Reason)
	}
	answer := Answer{Master: s.cfg.Self, Unready: h.Unready, AnswersAgo: -1, Remarks: s.Remarks(), Tasks: s.Tasks()}
	answer.Tasks = slices.Clone(answer.Tasks[:min(len(answer.Tasks), maxTasks)])
	for i := range answer.Tasks {
		answer.Tasks[i].For = now.Sub(answer.Tasks[i].Since)
	}
	if r.Seen < v.Index {
		b, err := EncodeView(v)
		if err != nil {
			return Answer{}, err
		}
		answer.View = b
	}
	f := s.Facts()
	for n, other := range f.Hosts {
		if n != d.ID {
			answer.Others = append(answer.Others, Relayed{Report: other.Report, Unready: other.Unready, Ago: now.Sub(other.At)})
		}
	}
	slices.SortFunc(answer.Others, func(a, b Relayed) int { return cmp.Compare(a.Report.Dnode, b.Report.Dnode) })
	if !f.Arbitrator.At.IsZero() {
		answer.AnswersAgo = now.Sub(f.Arbitrator.At)
	}
	return answer, nil
}

// hear stores a report; the loop looks again only if it says something new. It
// returns whether the reason for not being ready is another than before.
func (s *Master) hear(d Dnode, h Heard) (refit bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	was, known := s.mu.facts.Hosts[d.ID]
	s.mu.facts.Hosts[d.ID] = h
	if !known || was.Hearsay || !sameGroups(was.Report, h.Report) || !h.Report.History.Empty() {
		s.heard.Notify()
	}
	return was.Reason != h.Reason
}

// sameGroups reports whether two reports say the same but for positions.
func sameGroups(a, b Report) bool {
	if a.Done != b.Done || a.EndPoint != b.EndPoint || len(a.Groups) != len(b.Groups) {
		return false
	}
	for i, x := range a.Groups {
		y := b.Groups[i]
		if x.Group != y.Group || x.Role != y.Role || x.Leader != y.Leader || x.Formed != y.Formed ||
			x.Fault != y.Fault || x.Shipped.Round != y.Shipped.Round || !slices.Equal(x.Members, y.Members) {
			return false
		}
	}
	return true
}

// mismatch names the settings of a host that differ from this one's, with both values
// (A38). An arbitrator may also be named that is in force, or that all hosts
// were configured with when the cluster last followed them: so it can be
// changed on one host after the other. No two hosts may say that they are at one
// end point.
func (s *Master) mismatch(v *View, r Report) Unready {
	var keys []string
	for k, want := range s.cfg.Settings {
		got, ok := r.Settings[k]
		if k == settingArbitrator && (got == v.Arbitrator.EndPoint || got == v.Arbitrator.Configured) {
			continue
		}
		if ok && !conf.SameValue(k, got, want) {
			keys = append(keys, fmt.Sprintf("%s '%s' (master: '%s')", k, got, want))
		}
	}
	if f := s.Facts(); len(keys) == 0 {
		if other, there := f.stillAt(time.Now(), v, r.EndPoint); there && other.ID != r.Dnode {
			return because(OtherCause, fmt.Sprintf("fqdn and serverPort make it %s, which is dnode %d", r.EndPoint, other.ID))
		}
		return Unready{}
	}
	slices.Sort(keys)
	return because(SettingsDiffer, strings.Join(keys, ", "))
}

// whyNoMember says what became of a reporting directory that is no member any more, and
// what to do with it.
func (v *View) whyNoMember(r Report) string {
	d, ok := v.Dnode(r.Dnode)
	if ok && !d.Dropped {
		return fmt.Sprintf("restored with another directory, this one has no place any more: dnode %d is at %s; stop tnode here, and keep the directory until you know that nothing is missing", d.ID, d.EndPoint)
	}
	return d.whyDropped(r.EndPoint)
}

// Remember seeds the facts with what the last master told this host, so that a
// new master does not show everyone as offline for a second, and knows since when each
// task has been under way.
func (s *Master) Remember(told []Relayed, tasks []Task, at time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.began = make(map[string]time.Time, len(tasks))
	for _, t := range tasks {
		s.mu.began[t.key()] = t.Since
	}
	for _, t := range told {
		if was, ok := s.mu.facts.Hosts[t.Report.Dnode]; ok && !was.Hearsay && was.At.After(at) {
			continue
		}
		s.mu.facts.Hosts[t.Report.Dnode] = Heard{Report: t.Report, At: at.Add(-t.Ago), Hearsay: true, Unready: t.Unready}
	}
}

// Join lets a host in whose end point was created: it binds the host's
// directory to the dnode. The same host may ask again, if it did not hear the
// answer. vouched says that it has the hosts' joinKey, or is on the machine that it has
// asked; reads is the level of its program.
func (s *Master) Join(ctx context.Context, endPoint string, u id.UUID, vouched bool, reads level.Level) (Dnode, *View, error) {
	if _, err := s.Newest(ctx); err != nil {
		return Dnode{}, nil, err
	}
	admit := AdmitDnode{EndPoint: endPoint, UUID: u, Vouched: vouched}
	// Tried on a copy first: a host that asks twice a second must not fill
	// the log with refusals.
	v := s.mnode.View()
	d, taken := v.DnodeAt(endPoint)
	if taken && !d.UUID.IsZero() && d.UUID != u {
		if d, there := s.stillThere(d.ID); there {
			return Dnode{}, nil, fail(CodeRefused, "%s", TakenText(d.ID, d.EndPoint))
		}
	}
	if result := admit.apply(v.clone(), time.Time{}); result.Err != nil {
		return Dnode{}, nil, result.Err // leaves no trace: any caller can claim any end point
	}
	if refusal := s.tooOld(endPoint, reads); refusal != nil {
		return Dnode{}, nil, refusal
	}
	result, err := s.propose(ctx, Request{}, admit)
	if err == nil {
		err = result.Error()
	}
	if err != nil {
		return Dnode{}, nil, err
	}
	v = s.mnode.View()
	d, _ = v.DnodeOf(u)
	return d, v, nil
}

// stillThere reports whether the directory of a dnode reports: then nobody else gets
// its place.
func (s *Master) stillThere(n id.Host) (Dnode, bool) {
	f, v := s.Facts(), s.mnode.View()
	d, _ := v.Dnode(n)
	linked := d.UUID == s.cfg.Self || s.executor.Linked(d.UUID)
	r, fresh := f.Fresh(time.Now(), n)
	return d, fresh && linked && r.UUID == d.UUID
}

// GoneText is what a host is told whose end point belongs to a member with
// another directory: that one is gone, and coming back as nobody would forget
// what was acknowledged. by is its directory.
func (v *View) GoneText(d Dnode, by id.UUID) string {
	helper := "another host"
	if other, ok := find(v.Live(), func(x Dnode) bool { return x.ID != d.ID && !x.UUID.IsZero() }); ok {
		helper = other.EndPoint
	}
	return GoneText(d.ID, v.Cluster.ID, Introduction(d.EndPoint, by), helper)
}

// GoneText is the same for who knows no more of the cluster than this. proof is what
// Introduction returns.
func GoneText(d id.Host, c id.Cluster, proof, helper string) string {
	return fmt.Sprintf("this end point is dnode %d of cluster %d, and its directory is not here: is the disk of dataDir mounted, and fqdn the name of this machine? Only if the directory is lost for good, type RESTORE DNODE %d%s on %s",
		d, c, d, proof, helper)
}

// TakenText is what a host is told whose end point belongs to a member that is there:
// its configuration was copied from that one's machine.
func TakenText(d id.Host, endPoint string) string {
	return fmt.Sprintf("dnode %d runs at %s with its own directory, on another machine than this one: set fqdn here to this machine's own name, and restart tnode", d, endPoint)
}
