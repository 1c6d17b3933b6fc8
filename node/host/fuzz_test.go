package host

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/alarm"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/mnode/plan"
	"github.com/tarbitrator/tarbitrator/node/host/record"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

// fakeNet is a network without connections that records the registered handlers.
type fakeNet struct {
	Net
	calls map[string]peer.OpenHandler
}

func (fakeNet) Links() []peer.Link { return nil }

func (n fakeNet) Handle(method string, run peer.Handler) {
	n.calls[method] = func(ctx context.Context, from peer.Remote, req []byte) ([]byte, error) {
		return run(ctx, from.UUID, req)
	}
}

func (n fakeNet) HandleAll(method string, run peer.OpenHandler) { n.calls[method] = run }

// isolatedHost returns a host that has no replicas and no connections.
func isolatedHost(rec *record.Record, v *meta.View) (*Host, fakeNet) {
	h, net := hostWith(rec, Config{EndPoint: "a:1"}, v), fakeNet{calls: map[string]peer.OpenHandler{}}
	h.net, h.log, h.wakeReconcile = net, slog.New(slog.DiscardHandler), loop.NewWaker()
	h.groups = consensus.New(consensus.DefaultConfig(), id.UUID{1}, consensus.Log{}, nil, h.log)
	h.handlers.init()
	h.registerCalls()
	return h, net
}

// FuzzCalls checks that a host without replicas rejects every call from members and unauthenticated
// peers, except for a pushed newer View, a member's request for its cached View, a lookup, and the
// call that discards its body.
func FuzzCalls(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	add := func(v any) {
		b, err := json.Marshal(v)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	command, err := command.Envelope{Command: command.DropDnode{Dnode: 2}}.Encode()
	if err != nil {
		f.Fatal(err)
	}
	f.Add(append(make([]byte, 8), command...))
	f.Add(binary.LittleEndian.AppendUint64(nil, 9))
	add(plan.Report{Dnode: 2, UUID: id.UUID{2}})
	add(consensus.Change{Remove: []id.Replica{3}})
	add(lookupRequest{EndPoint: "b:1", Cluster: 9})
	add(joinForward{EndPoint: "b:1", UUID: id.UUID{2}, Vouched: true})
	add(meta.View{Index: 3})
	members := []meta.Dnode{{ID: 1, EndPoint: "a:1", UUID: id.UUID{1}}, {ID: 2, EndPoint: "b:1", UUID: id.UUID{2}}}
	rec := memberRecord(f)
	f.Fuzz(func(t *testing.T, body []byte) {
		_, net := isolatedHost(rec, &meta.View{Dnodes: members})
		for method, run := range net.calls {
			isRead := strings.HasPrefix(method, callPrefix+readPrefix)
			method = strings.NewReplacer(writePrefix, "", readPrefix, "").Replace(method)
			if method == callPush {
				continue // called last, because the pushed View may remove all members
			}
			if method == callPrefix+string(methodHealthCheck) {
				continue // it ignores the body, and would wait for groups that are not running
			}
			req, forwarded := body, strings.HasPrefix(method, callPrefix)
			if forwarded {
				req = append([]byte{1, 0, 0, 0}, body...)
			}
			answer, err := run(t.Context(), peer.Remote{UUID: id.UUID{2}}, req)
			if forwarded && err == nil {
				answer, err = outcome.Decode(id.Mnode, answer)
			}
			if isRead && err == nil {
				answer = answer[:len(answer)-8]
			}
			if errors.Is(err, consensus.ErrUnknownOutcome) {
				t.Errorf("%s of %q has panicked: %v", method, body, err)
			}
			discarded := method == callPrefix+methodDiscard && len(answer) == 0
			open := method == peer.CallLookup || method == callPrefix+methodCachedView || method == callPrefix+methodOwnReport
			if err == nil && !discarded && !open {
				t.Errorf("%s of %q: got %q", method, body, answer)
			}
		}
		_, _ = net.calls[callPush](t.Context(), peer.Remote{UUID: id.UUID{2}}, body)
	})
}

// FuzzReportReply checks that a host can build its Overview after any response to a status report.
func FuzzReportReply(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	v := &meta.View{
		Index: 3, NextDnode: 3, NextGroup: 2,
		Dnodes: []meta.Dnode{{ID: 1, EndPoint: "a:1", UUID: id.UUID{1}}, {ID: 2, EndPoint: "b:1", UUID: id.UUID{2}}},
		Groups: []meta.Group{{ID: id.Mnode, State: meta.Formed, NextReplica: 3, Members: []meta.Member{{Replica: 1, Dnode: 1, UUID: id.UUID{1}}, {Replica: 2, Dnode: 2, UUID: id.UUID{2}}}}},
	}
	view, err := meta.EncodeView(v)
	if err != nil {
		f.Fatal(err)
	}
	b, err := json.Marshal(mnode.ReportResponse{
		Master: id.UUID{2}, View: view, Unready: plan.Unready{Reason: "timezone differs"}, Tasks: []plan.Task{{Age: time.Second}},
		Others: []mnode.RelayedReport{{Ago: time.Second, Report: plan.Report{
			Dnode: 2, UUID: id.UUID{2}, EndPoint: "b:1", Findings: []alarm.Finding{{}},
			Groups: []plan.GroupReport{{Status: consensus.Status{Group: id.Mnode, Self: 2, Formed: true, Role: consensus.RoleMaster, Leader: id.UUID{2}, Mode: 9}}},
		}}},
	})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(b)
	rec := memberRecord(f)
	f.Fuzz(func(t *testing.T, b []byte) {
		var a mnode.ReportResponse
		if json.Unmarshal(b, &a) != nil {
			return
		}
		h, _ := isolatedHost(rec, &meta.View{Dnodes: v.Dnodes, Groups: v.Groups})
		h.handleReportReply(a, time.Now())
		o := h.Overview()
		if len(o.Dnodes) != len(h.View().CurrentDnodes()) {
			t.Errorf("%q: %d dnodes are shown, of %d", b, len(o.Dnodes), len(h.View().CurrentDnodes()))
		}
		o.Findings()
	})
}
