package rebuild

import (
	"context"
	"encoding/json"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host/invite"
)

// directCluster applies commands to a View, without a log.
type directCluster struct{ view *meta.View }

func (c directCluster) View() *meta.View { return c.view }

func (c directCluster) Exec(_ context.Context, cmd command.Command) error {
	return command.Envelope{At: time.Unix(1_800_000_000, 0), Command: cmd}.Apply(c.view, c.view.Index+1, 1).Error()
}

// A rebuild creates the databases before the pipes. That must not merge one that a pipe has held back.
func TestRestoreKeepsDatabasesHeld(t *testing.T) {
	sink := meta.PipeSink{URLs: []string{"http://b:6041"}, User: "u", Password: "p"}
	lost := &meta.View{
		Pipes:     []meta.Pipe{{Name: "office", Number: 1, All: true, Sink: sink}, {Name: "twin", Number: 2, All: true, Sink: sink}},
		Databases: []meta.Database{{Name: "payroll", NewTo: []uint64{2}}, {Name: "plant"}, {Name: "unsaved", NewTo: []uint64{2}}},
	}
	saved, err := json.Marshal(stateOf(lost, invite.Offer{}).Records)
	if err != nil {
		t.Fatal(err)
	}
	var records Records
	if err := json.Unmarshal(saved, &records); err != nil {
		t.Fatal(err)
	}

	v := &meta.View{
		Cluster:   meta.Cluster{ID: 7},
		Level:     level.Seventh,
		Settings:  map[string]meta.Setting{conf.Rebuilding: {Value: "1"}},
		Databases: []meta.Database{{Name: "payroll"}, {Name: "plant"}},
	}
	service := Service{Cluster: directCluster{v}, MaxWait: time.Minute}
	for range 2 { // the command may be repeated
		if err := service.Restore(t.Context(), records); err != nil || len(v.Pipes) != 2 {
			t.Fatalf("got %d pipes, %v", len(v.Pipes), err)
		}
		for _, db := range v.Databases {
			for _, p := range v.Pipes {
				if want := db.Name == "payroll" && p.Name == "twin"; db.IsNewTo(p) != want {
					t.Errorf("database %s is new to pipe %s: got %v, want %v", db.Name, p.Name, !want, want)
				}
			}
		}
	}
}
