package pipes

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/url"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/loop"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/replication/delta"
)

// This file wraps the HTTP Client (client.go) with which a stream sends to its sink, the cluster
// that the pipe replicates to. It adds the two tasks that need this cluster's metadata:
//
//   - The operator may have configured only one host of the sink, which can fail. The sink lists
//     its hosts in response to each handshake, and clientOf saves the usable ones in the metadata,
//     so that every stream of the pipe can fail over to them.
//   - A write that follows STOP PIPE or DROP PIPE must not be sent, although the stream may run a
//     moment longer. streamSink therefore checks the metadata before each delivery.
//
// The mnode owns the saved hosts (meta.Pipe.Known). The code runs in the goroutine that makes the
// request. Streams.savingHosts limits this host to one update at a time for each pipe.

// mnodeUpdateTimeout is how long a stream waits for an mnode update. The next handshake retries it.
const mnodeUpdateTimeout = time.Second

// clientOf returns a Client for p that stores discovered hosts in the metadata. p must be from view.
func (s *Streams) clientOf(view *meta.View, p meta.Pipe) *Client {
	currentPipe := func() meta.Pipe {
		if current, err := s.host.View().Pipe(p.Name); err == nil && slices.Equal(current.Sink.URLs, p.Sink.URLs) {
			return current
		}
		return p // the pipe has changed, so its streams are about to stop
	}

	c := NewClient(view.SinkOf(p))
	c.known = func() meta.KnownSink { return currentPipe().Known }
	c.onHandshake = func(ctx context.Context, resp replication.HandshakeResponse) {
		discovered := discoverHosts(currentPipe(), resp)
		if discovered.Equal(c.known()) {
			return
		}

		// All streams of the pipe get the same response, so one update at a time is enough.
		if _, busy := s.savingHosts.LoadOrStore(p.Number, true); busy {
			return
		}
		defer s.savingHosts.Delete(p.Number)

		ctx, cancel := context.WithTimeout(ctx, mnodeUpdateTimeout)
		defer cancel()
		if err := s.host.Exec(ctx, command.LearnSink{Name: p.Name, Given: p.Sink.URLs, Known: discovered}); err != nil {
			s.log.Debug("recording the sink's hosts failed, will retry", "pipe", p.Name, "err", err)
			return
		}
		s.log.Info("sink hosts updated", "pipe", p.Name, "cluster", discovered.Cluster, "hosts", c.hosts())
	}
	return c
}

// streamSink is the replication.Sink of one stream. It checks each call against the current View, and
// then gives the database the name that it has at the sink.
type streamSink struct {
	client  *Client
	streams *Streams
	key     jobKey
	pipe    meta.Pipe
}

// Handshake adds current facts about the database to the handshake: its sources, the restore that it descends from,
// and its schema owner, the one cluster that may drop and rename columns. If the sink is the owner but
// no longer replicates the database, this cluster takes ownership.
func (s streamSink) Handshake(ctx context.Context, h replication.HandshakeRequest) (replication.HandshakeResponse, error) {
	host := s.streams.host
	db, _ := host.View().Database(h.Database)
	h.SchemaOwner, h.Mark = host.View().SchemaOwner(h.Database), db.RestoreMark
	h.Sources, h.RollupTarget = db.Sources, host.View().IsRollupTarget(h.Database)
	h.Database += s.pipe.Suffix
	h.Suffix = s.pipe.Suffix
	h.Health = healthFor(s.pipe, host.Alarms())
	isMerging := slices.Contains(db.MergeTo, s.pipe.Number)
	h.New, h.Merge = db.IsNewTo(s.pipe), h.Merge || isMerging
	resp, err := s.client.Handshake(ctx, h)
	if err == nil && (h.New || isMerging) {
		err = s.settleNew(ctx, db, resp)
	}

	sinkOwnsSchema := resp.Cluster == h.SchemaOwner.Cluster && resp.Cluster != h.Cluster
	if err == nil && sinkOwnsSchema && resp.OneWay {
		ctx, cancel := context.WithTimeout(ctx, mnodeUpdateTimeout)
		defer cancel()
		_ = host.Exec(ctx, command.SetSchemaOwner{Database: db.Name}) // the next handshake retries
	}
	return resp, err
}

// OwnDatabaseRefusal returns the refusal of a pipe into a database that does not belong with its source.
func OwnDatabaseRefusal(pipe, database string) error {
	const advice = "the sink has its own database %[1]s, whose rows the pipe would overwrite. " +
		"To merge the two, run at the source: tnode pipe start -i %[2]s --merge %[1]s. " +
		"The source's accounts can then change and drop the sink's tables. " +
		"To keep them apart, run at the source: ALTER DATABASE %[1]s REPLICATE 0. " +
		"See tnode help reference/pipes#a-database-of-the-sink"
	return &replication.Failure{Cause: replication.Refused, Text: fmt.Sprintf(advice, sql.TableName{Name: database}, pipe)}
}

// settleNew handles the sink's verdict on a database that is new to the pipe or merged. It returns a refusal if that is held.
func (s streamSink) settleNew(ctx context.Context, db meta.Database, resp replication.HandshakeResponse) error {
	switch {
	case resp.Held && resp.Reason != "":
		return &replication.Failure{Cause: replication.Refused, Text: resp.Reason}
	case resp.Held:
		return OwnDatabaseRefusal(s.pipe.Name, db.Name)
	}

	ctx, cancel := context.WithTimeout(ctx, mnodeUpdateTimeout)
	defer cancel()
	if err := s.streams.host.Exec(ctx, command.AcceptDatabase{Database: db.Name, Created: db.Created, Pipe: s.pipe.Number}); err != nil {
		s.streams.log.Debug("recording that the sink accepts a database failed, will retry", "database", db.Name, "err", err)
	}
	return nil
}

// Deliver sends a batch, unless the pipe has been dropped, stopped or changed. Streams.Run notices
// such a change only at its next poll, but a DELETE that immediately follows DROP PIPE must not
// reach the sink. Deliver therefore checks the View itself, and blocks while the stream is not in
// it, usually until Streams.Run cancels ctx.
//
// Invariant: a batch is sent only if its stream was in the View after the batch was built.
func (s streamSink) Deliver(ctx context.Context, r replication.DeliveryRequest) (delta.DeliveryResult, error) {
	for !s.streams.hasStream(s.key, r.Database) {
		if err := loop.Pause(ctx, pollInterval); err != nil {
			return delta.DeliveryResult{}, err
		}
	}
	r.Database += s.pipe.Suffix
	r.Health = healthFor(s.pipe, s.streams.host.Alarms())
	return s.client.Deliver(ctx, r)
}

// hasStream reports whether the View still calls for the stream with this key: its pipe is
// running for database, with unchanged settings.
func (s *Streams) hasStream(key jobKey, database string) bool {
	view := s.host.View()
	return slices.ContainsFunc(view.PipesOf(database), func(p meta.Pipe) bool {
		return p.Runs(database) && s.jobKeyOf(view, database, key.vnode, p) == key
	})
}

// discoverHosts returns the hosts of the sink to which p may fail over, given the sink's response
// to a handshake. For example, if the sink advertises http://a:6041 and http://b:6041:
//
//	configured URL   result
//	http://a:6041    both hosts
//	http://lb:8080   none: no port matches, so lb is a proxy or tunnel that must not be bypassed
//	https://a:6041   none: the pipe must not fall back to an unencrypted connection
//
// Loopback addresses count only if a configured URL is one too. A host that is advertised without
// a URL keeps its previous one.
func discoverHosts(p meta.Pipe, resp replication.HandshakeResponse) meta.KnownSink {
	found := meta.KnownSink{Cluster: resp.Cluster, URLs: map[id.Host]string{}}
	direct := false // the sink is reached without a proxy
	local := false  // the sink runs on this machine
	var ports []string
	for _, configured := range p.Sink.URLs {
		u := parseURL(configured)
		ports = append(ports, u.Port())
		local = local || isLoopback(u)
	}

	var previous map[id.Host]string
	if p.Known.Cluster == resp.Cluster {
		previous = p.Known.URLs
		direct = len(previous) > 0 // an earlier handshake found no proxy
	}

	for dnode, advertised := range resp.Hosts {
		u := parseURL(cmp.Or(advertised, previous[dnode]))
		secureEnough := u.Scheme == "https" || (u.Scheme == "http" && !p.Sink.Secure())
		reachable := local || !isLoopback(u)
		if secureEnough && reachable {
			found.URLs[dnode] = u.Scheme + "://" + u.Host
			direct = direct || slices.Contains(ports, u.Port())
		}
	}

	onlyConfiguredHost := len(resp.Hosts) == 1 && len(previous) == 0
	if !direct || onlyConfiguredHost {
		found.URLs = nil
	}
	return found.Bounded()
}

// parseURL parses text. It returns an empty URL if text is invalid.
func parseURL(text string) *url.URL {
	u, err := url.Parse(text)
	if err != nil {
		return &url.URL{}
	}
	return u
}

func isLoopback(u *url.URL) bool {
	return u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback()
}
