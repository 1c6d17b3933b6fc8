package alerts

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/notify"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// arbitratorOnly is a Host and a Net for a cluster whose only machine is its arbitrator.
type arbitratorOnly struct {
	Host
	view     meta.View
	links    []peer.Link
	response string
	err      error
}

func (a *arbitratorOnly) View() *meta.View   { return &a.view }
func (a *arbitratorOnly) Links() []peer.Link { return a.links }

func (a *arbitratorOnly) CallArbitrator(context.Context, id.UUID, string, []byte) ([]byte, error) {
	return []byte(a.response), a.err
}

func newArbitratorOnly() (*arbitratorOnly, *Sender) {
	a := &arbitratorOnly{response: `[{"from":"dnode 1","target":"mail-1"}]`, view: meta.View{
		Arbitrator: meta.Arbitrator{EndPoint: "w:6042", UUID: id.UUID{9}},
		Groups:     []meta.Group{{Members: []meta.Member{{Dnode: 1}, {Dnode: 2}, {Witness: true}}}},
		Settings:   map[string]meta.Setting{conf.AlertTargets: {Value: `[{"url":"https://a"}]`}},
	}}
	return a, &Sender{config: SenderConfig{Host: a, Net: a, Command: func(*meta.View) (string, error) { return "", nil }}}
}

func TestOnlyCurrentArbitratorsRaiseAlertFails(t *testing.T) {
	a, s := newArbitratorOnly()
	for state, want := range map[peer.Alerting]int{peer.AlertingUnknown: 0, peer.AlertingNoTarget: 0, peer.AlertingWorks: 0, peer.AlertingFails: 1} {
		a.links = []peer.Link{{Remote: peer.Remote{UUID: id.UUID{8}}, Alerting: peer.AlertingFails}, {Remote: peer.Remote{UUID: id.UUID{9}}, Alerting: state}}
		if found := s.ArbitratorFindings(); len(found) != want {
			t.Errorf("state %d: %v", state, found)
		}
	}
}

// A spare can take over at any time, and is then the only one to report the loss of all hosts.
func TestSpareCounts(t *testing.T) {
	a, s := newArbitratorOnly()
	a.view.Spare = meta.Spare{EndPoint: "w2:6042", UUID: id.UUID{8}}
	for _, state := range []peer.Alerting{peer.AlertingNoTarget, peer.AlertingFails} {
		a.links = []peer.Link{{Remote: peer.Remote{UUID: id.UUID{9}}, Alerting: peer.AlertingWorks}, {Remote: peer.Remote{UUID: id.UUID{8}}, Alerting: state}}
		if got := s.ArbitratorState(); got != state {
			t.Errorf("got the state %d, want %d", got, state)
		}
	}
	if got := fmt.Sprint(s.TestAll(t.Context(), nil)); !strings.Contains(got, "spare arbitrator") {
		t.Errorf("the spare was not tested: %s", got)
	}
}

func TestAlertTestIncludesArbitrator(t *testing.T) {
	for want, change := range map[string]func(*arbitratorOnly){
		"{arbitrator mail-1  false}": func(*arbitratorOnly) {},
		"has no target":              func(a *arbitratorOnly) { a.response = "[]" },
		"{arbitrator a b c d false}": func(a *arbitratorOnly) { a.response = `[{"target":"a\u001bb","error":"c\nd"}]` },
		"offline true":               func(a *arbitratorOnly) { a.err = peer.ErrUnreachable },
	} {
		a, s := newArbitratorOnly()
		change(a)
		if got := fmt.Sprint(s.TestAll(t.Context(), nil)); !strings.Contains(got, want) {
			t.Errorf("got %s, want %q", got, want)
		}
		if got := s.TestAll(t.Context(), []notify.Target{{URL: "https://b"}}); len(got) > 0 {
			t.Errorf("the test of a new target includes the arbitrator: %v", got)
		}
	}
	for name, change := range map[string]func(*meta.View){
		"no targets":            func(v *meta.View) { v.Settings = nil },
		"no arbitrator":         func(v *meta.View) { v.Arbitrator = meta.Arbitrator{} },
		"arbitrator not in use": func(v *meta.View) { v.Groups = nil },
	} {
		a, s := newArbitratorOnly()
		change(&a.view)
		if got := s.TestAll(t.Context(), nil); len(got) > 0 {
			t.Errorf("%s: %v", name, got)
		}
	}
}
