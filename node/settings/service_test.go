package settings

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// recordingHost records the types of the commands that it receives.
type recordingHost struct {
	Host
	view     *meta.View
	refusal  error
	commands []string
}

func (h *recordingHost) View() *meta.View { return h.view }

func (h *recordingHost) AwaitReady(context.Context, time.Duration) error { return h.refusal }

func (h *recordingHost) Exec(_ context.Context, c command.Command) error {
	h.commands = append(h.commands, strings.TrimPrefix(fmt.Sprintf("%T", c), "command."))
	return nil
}

func TestAdoptFile(t *testing.T) {
	refused := errors.New("refused")
	for _, c := range []struct {
		name, steps string
		adopted     map[string]string // the previous file of host a; nil if there is none
		refusal     error
		want        string
	}{
		{"a first file", "b:; a:keep 5", nil, nil, "AdoptFile"},
		{"of a refused host", "b:; a:keep 5", nil, refused, ""},
		{"during an upgrade", "level3:; a:keep 5", nil, nil, ""},
		{"no edit", "a:keep 5", map[string]string{"keep": "5"}, nil, ""},
		{"an edit of a member that is refused for it", "a:keep 5", map[string]string{}, refused, "AdoptFile"},
		{"an edit of balance", "a:balance 0", map[string]string{}, nil, "SetBalance AdoptFile"},
		{"an edit beside balance", "a:balance 0\nkeep 5", map[string]string{"balance": "0"}, nil, "AdoptFile"},
		{"balance is removed", "a:", map[string]string{"balance": "0"}, nil, "AdoptFile"},
	} {
		a, v := runSteps(t, c.steps)
		v.Files[a.host] = c.adopted
		if c.adopted == nil {
			delete(v.Files, a.host)
		}
		h := &recordingHost{view: v, refusal: c.refusal}
		err := (&Service{Host: h, Resolver: a}).adoptFile(t.Context())
		if got := strings.Join(h.commands, " "); got != c.want {
			t.Errorf("%s: got %q, %v; want %q", c.name, got, err, c.want)
		}
	}
}
