package pipes

import (
	"context"
	"slices"

	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/mnode"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// streamSink is the replication.Sink of one stream. It checks each call against the current View.
type streamSink struct {
	client  *Client
	streams *Streams
	duty    duty
}

// Greet adds the current schema owner and restore mark to the greeting. If the sink is the
// owner but no longer ships the database, this cluster takes ownership.
func (s streamSink) Greet(ctx context.Context, h replication.Hello) (replication.Welcome, error) {
	host := s.streams.host
	h.SchemaOwner = host.View().SchemaOwner(h.Database)
	if db, _ := host.View().Database(h.Database); db.Restored {
		h.Restored = &replication.Restored{Age: host.Now().Sub(db.Created), FirstGroup: slices.Min(db.Groups)}
	}
	w, err := s.client.Greet(ctx, h)
	if err == nil && w.OneWay && w.Cluster == h.SchemaOwner.Cluster && w.Cluster != h.Cluster {
		ctx, cancel := context.WithTimeout(ctx, learnWithin)
		defer cancel()
		_ = host.Exec(ctx, mnode.SetSchemaOwner{Database: h.Database}) // the next greeting retries
	}
	return w, err
}

// Deliver blocks while the View does not have the stream, usually until Run cancels ctx. Run
// only polls the View, and a DELETE that follows DROP PIPE at once must not reach the sink.
//
// Invariant: a parcel is sent only if the View had its stream after the parcel was built.
func (s streamSink) Deliver(ctx context.Context, r replication.Request) (vnode.Delivered, error) {
	for !s.streams.wants(s.duty, r.Database) {
		if err := loop.Pause(ctx, lookEvery); err != nil {
			return vnode.Delivered{}, err
		}
	}
	return s.client.Deliver(ctx, r)
}

// wants reports whether the View still has a stream.
func (s *Streams) wants(d duty, database string) bool {
	view := s.host.View()
	return slices.ContainsFunc(view.PipesOf(database), func(p mnode.Pipe) bool {
		return p.Runs(database) && s.dutyOf(view, database, d.v, p) == d
	})
}

// Announce implements query.Pipes. The vgroups learn of their pipes, too, because that decides
// whether the client's next DELETE or DROP is shared.
func (s *Streams) Announce(ctx context.Context) {
	s.gather(ctx, question{View: s.host.View().Index, Update: true})
}
