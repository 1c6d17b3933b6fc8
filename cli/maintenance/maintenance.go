// Package maintenance implements tnode safe, tnode drain and tnode undrain. All three ask
// the cluster for a verdict: whether a machine or a site may be switched off now.
//
// The cluster makes all decisions and holds all state, so each command can be interrupted and
// repeated from any machine.
package maintenance

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/tarbitrator/tarbitrator/cli/screen"
	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/printable"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

// ErrUnsafe is returned by Safe if the machine must stay on. The reasons have been printed.
var ErrUnsafe = errors.New("the machine must not be switched off")

// pollInterval is the polling interval of Drain.
const pollInterval = 500 * time.Millisecond

// A Tool runs maintenance commands for one machine or one site of a cluster.
type Tool struct {
	Client  *client.Client
	Hosts   []string // hosts to query, in order
	Machine string   // the machine, as given on the command line
	Site    string   // if set, the commands apply to all hosts of this site instead
	Out     io.Writer
}

// Safe prints whether the machine may be switched off now. It returns ErrUnsafe if not.
func (t Tool) Safe(ctx context.Context, asJSON bool) error {
	v, err := t.queryVerdict(ctx)
	if err != nil {
		return err
	}
	if asJSON {
		err = screen.JSON(t.Out, v)
	} else {
		_, err = io.WriteString(t.Out, t.formatVerdict(v))
	}
	if !v.Safe {
		return ErrUnsafe
	}
	return err
}

// Drain marks the machine as drained, and waits until it leads no group and may be switched off.
func (t Tool) Drain(ctx context.Context) error {
	v, err := t.alter(ctx, false)
	if err != nil {
		return err
	}
	fmt.Fprintf(printable.NewWriter(t.Out), "draining %s\n", name(v))
	for lastPrinted := ""; ; {
		v, err := t.queryVerdict(ctx)
		switch {
		case ctx.Err() != nil:
			return fmt.Errorf("do not switch off the %s yet; it remains drained: "+
				"run tnode drain %s to resume waiting, or tnode undrain %[2]s to cancel", t.noun(), t.argument())
		case err != nil:
			return fmt.Errorf("the %s remains drained; run tnode drain %s to resume waiting: %w", t.noun(), t.argument(), err)
		case !v.Drained:
			return fmt.Errorf("the %s was undrained by another command: do not switch it off", t.noun())
		case v.Safe && v.Leads == 0:
			_, err := io.WriteString(t.Out, t.formatVerdict(v))
			return err
		}
		if now := progress(v); now != lastPrinted {
			lastPrinted = now
			fmt.Fprint(t.Out, printable.Escape(now))
		}
		_ = loop.Pause(ctx, pollInterval) // the next iteration checks ctx
	}
}

// Undrain returns the machine to service.
func (t Tool) Undrain(ctx context.Context) error {
	v, err := t.alter(ctx, true)
	switch {
	case err != nil:
	case v.Drained:
		fmt.Fprintf(printable.NewWriter(t.Out), "%s is no longer drained\n", name(v))
	default:
		fmt.Fprintf(printable.NewWriter(t.Out), "%s was not drained\n", name(v))
	}
	return err
}

// alter drains or undrains the machine, and returns its previous state.
func (t Tool) alter(ctx context.Context, undo bool) (*client.Verdict, error) {
	v, err := t.queryVerdict(ctx)
	switch {
	case err != nil:
	case t.Site != "":
		_, err = t.Client.Exec(ctx, (&sql.DrainSite{Site: t.Site, Undo: undo}).String())
	default:
		_, err = t.Client.Exec(ctx, (&sql.Drain{Dnode: v.Dnode, Undo: undo}).String())
	}
	return v, err
}

// queryVerdict returns the verdict of the first host that provides one. If all hosts fail, it prefers an
// error response to a connection error.
func (t Tool) queryVerdict(ctx context.Context) (*client.Verdict, error) {
	check, target := t.Client.Safe, t.Machine
	if t.Site != "" {
		check, target = t.Client.SafeSite, t.Site
	}
	var best error
	for _, host := range t.Hosts {
		v, err := check(ctx, host, target)
		if err == nil {
			return v, nil
		}
		if !errors.As(best, new(*client.Error)) {
			best = err
		}
	}
	return nil, best
}

// argument returns the machine or the site as it is written on a command line.
func (t Tool) argument() string {
	if t.Site != "" {
		return "--site " + t.Site
	}
	return t.Machine
}

func (t Tool) noun() string {
	if t.Site != "" {
		return "site"
	}
	return "machine"
}

func name(v *client.Verdict) string {
	if v.Site != "" {
		return "site " + v.Site
	}
	return fmt.Sprintf("%s (%s)", meta.MachineName(id.Host(v.Dnode)), v.EndPoint)
}

func (t Tool) formatVerdict(v *client.Verdict) string {
	p := screen.Page{Paint: screen.PaintFor(t.Out)}
	if !v.Safe {
		p.Printf("%s: do not switch off %s\n", p.Paint.Bad("no"), name(v))
		for _, reason := range reasons(v) {
			p.Field("because", reason)
		}
		return p.String()
	}
	p.Printf("%s: %s may be switched off\n", p.Paint.Good("yes"), name(v))
	p.Field("stall", fmt.Sprintf("writes wait up to %d ms if it loses power", v.StallMilliseconds))
	switch {
	case v.Drained:
		p.Field("next", "when it is back, run tnode undrain "+t.argument())
	case v.Leads > 0:
		p.Field("next", "tnode drain "+t.argument()+" shortens the stall and is visible to other operators")
	default:
		p.Field("next", "tnode drain "+t.argument()+" makes the work visible to other operators")
	}
	return p.String()
}

// progress returns a line for each condition that Drain is still waiting for.
func progress(v *client.Verdict) string {
	var p screen.Page
	if v.Leads > 0 {
		p.Field("waiting", fmt.Sprintf("master roles to transfer: %d", v.Leads))
	}
	for _, reason := range reasons(v) {
		p.Field("waiting", reason)
	}
	return p.String()
}

// reasons explains a negative verdict.
func reasons(v *client.Verdict) (list []string) {
	for _, name := range v.Blocks {
		list = append(list, fmt.Sprintf("database %s would refuse writes: "+
			"to accept a single copy during the work, run ALTER DATABASE %[1]s DEGRADE DEFAULT", name))
	}
	return append(list, v.Reasons...)
}
