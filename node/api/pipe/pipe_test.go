package pipe

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/api"
	"github.com/tarbitrator/tarbitrator/node/health/senders"
	"github.com/tarbitrator/tarbitrator/node/pipes"
	"github.com/tarbitrator/tarbitrator/outcome"
	"github.com/tarbitrator/tarbitrator/replication"
	"github.com/tarbitrator/tarbitrator/replication/delta"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
	"github.com/tarbitrator/tarbitrator/vnode/op"
)

// fakeSink is a cluster of two hosts with a database d, whose vgroup has no leader. Every user's
// password is "right", and only root has privileges.
type fakeSink struct {
	Host
	view    meta.View
	created []meta.Options
}

func (s *fakeSink) View() *meta.View                                   { return &s.view }
func (*fakeSink) RecordDelivery(replication.DeliveryRequest, int)      {}
func (*fakeSink) RecordRefusal(string, pipes.Refusal)                  {}
func (*fakeSink) RecordHandshake(string, replication.HandshakeRequest) {}

func (s *fakeSink) Refresh(context.Context) (*meta.View, error) { return &s.view, nil }
func (*fakeSink) Now() time.Time                                { return time.Now() }
func (*fakeSink) Origin() id.Cluster                            { return 2 }

func (*fakeSink) AddFastHash(meta.User, string)                    {}
func (*fakeSink) User(name string) meta.User                       { return meta.User{Name: name, Enabled: true} }
func (*fakeSink) VerifyPassword(_ meta.User, password string) bool { return password == "right" }

func (*fakeSink) Forward(_ context.Context, g id.Group, _ string, _ []byte) ([]byte, error) {
	return nil, &outcome.NoMasterError{Group: g}
}

func (*fakeSink) AuditChange(access.Session, string, ...string)             {}
func (*fakeSink) AdmitPipe(context.Context, access.Session) (func(), error) { return func() {}, nil }
func (*fakeSink) AdmitList(context.Context, access.Session) (func(), error) { return func() {}, nil }

func (*fakeSink) Allow(_ context.Context, s access.Session, _ fmt.Stringer, _ ...sql.Permission) error {
	if s.User != "root" {
		return errors.New("denied")
	}
	return nil
}

func newSink() *fakeSink {
	return &fakeSink{view: meta.View{
		Level: level.Newest, DroppedNames: []string{"gone"}, Arbitrator: meta.Arbitrator{EndPoint: "w:6042"},
		Dnodes:    []meta.Dnode{{ID: 1, UUID: id.UUID{1}}, {ID: 2, UUID: id.UUID{2}}},
		Databases: []meta.Database{{Name: "d", Options: meta.DefaultOptions(), Groups: []id.Group{2}}},
	}}
}

var discardLog = slog.New(slog.DiscardHandler)

func TestAuthenticationAndAuthorization(t *testing.T) {
	s := newSink()
	server, err := api.New(api.DefaultConfig(), discardLog)
	if err != nil {
		t.Fatal(err)
	}
	Register(server, api.NewAuthenticator(s, nil, discardLog), s, s, senders.New(senders.Config{View: s.View}), discardLog)
	httpServer := httptest.NewServer(server)
	defer httpServer.Close()
	for _, c := range []struct {
		user, password, database string
		source                   id.Cluster
		handshake, deliver       string
	}{
		{"root", "right", "d", 1, "silent: group 2 has no master", "silent: group 2 has no master"},
		{"root", "wrong", "d", 1, `refused: the sink cannot authenticate the pipe's account "root"`, "refused: the sink cannot authenticate"},
		{"guest", "right", "d", 1, "refused: denied", "refused: denied"},
		{"guest", "right", "new", 1, "refused: denied", "refused: denied"},
		{"root", "right", "new", 2, "refused: the sink is the source itself", "stale"},
		{"root", "right", "gone", 1, "refused: database gone was dropped", "stale"},
		{"root", "right", "new", 1, "stale", "stale"}, // vgroup 2 belongs to another database
	} {
		client := pipes.NewClient(meta.PipeSink{URLs: []string{httpServer.URL}, User: c.user, Password: c.password})
		stream := op.StreamID{Source: c.source, Sink: 2}
		_, handshakeErr := client.Handshake(t.Context(), replication.HandshakeRequest{Stream: stream, Database: c.database, Options: meta.DefaultOptions()})
		_, delivered := client.Deliver(t.Context(), replication.DeliveryRequest{Database: c.database, Group: 2, Delivery: delta.Delivery{Stream: stream}})
		client.Close()
		for err, want := range map[error]string{handshakeErr: c.handshake, delivered: c.deliver} {
			if got := fmt.Sprintf("%s: %v", replication.FailureOf(err).Cause, err); !strings.HasPrefix(got, want) {
				t.Errorf("%+v: got %s", c, got)
			}
		}
	}
	if len(s.created) != 1 || s.created[0].Replica != 2 {
		t.Errorf("created: got %v, want one database on both hosts", s.created)
	}
}

// slowSink hashes no password until resume is closed.
type slowSink struct {
	*fakeSink
	resume chan struct{}
}

func (s slowSink) VerifyPassword(meta.User, string) bool {
	<-s.resume
	return true
}

// After a restart of a hub, more sites log in than may wait for their password to be hashed.
func TestFullLoginQueueIsNoRefusal(t *testing.T) {
	s := slowSink{newSink(), make(chan struct{})}
	defer close(s.resume)
	h := &handler{auth: api.NewAuthenticator(s, nil, discardLog), host: s}
	results := make(chan error, 90)
	for n := range cap(results) {
		go func() {
			_, err := h.auth.Login(t.Context(), fmt.Sprint("site", n), "right")
			results <- err
		}()
	}
	if err := <-results; !errors.Is(err, api.ErrOverloaded) {
		t.Fatalf("got %v, want a full queue", err)
	}

	r := httptest.NewRequest(http.MethodPost, "/", nil)
	r.SetBasicAuth("root", "right")
	_, err := h.admit(r, nil)
	if f := replication.FailureOf(err); f.Cause != replication.Unavailable || f.Login {
		t.Errorf("got %+v, want Unavailable", *f)
	}
}

// A guesser at a site's address must not stop the pipe, which gives up after repeated refusals.
func TestThrottledLoginIsNoRefusal(t *testing.T) {
	s := newSink()
	server, err := api.New(api.DefaultConfig(), discardLog)
	if err != nil {
		t.Fatal(err)
	}
	Register(server, api.NewAuthenticator(s, nil, discardLog), s, s, senders.New(senders.Config{View: s.View}), discardLog)
	httpServer := httptest.NewServer(server)
	defer httpServer.Close()

	for guess := range 100 {
		client := pipes.NewClient(meta.PipeSink{URLs: []string{httpServer.URL}, User: "root", Password: fmt.Sprint("guess", guess)})
		_, err := client.Handshake(t.Context(), replication.HandshakeRequest{})
		client.Close()

		if f := replication.FailureOf(err); strings.Contains(f.Text, "too many wrong passwords") {
			if f.Cause != replication.Unavailable || f.Login {
				t.Errorf("got %+v, want Unavailable", *f)
			}
			return
		}
	}
	t.Fatal("the address is not throttled")
}

func TestRequestForAnotherClusterChangesNothing(t *testing.T) {
	s := newSink()
	h := &handler{rights: s, host: s, log: discardLog}
	for _, run := range []method{h.handshake, h.importUsers} {
		_, err := run(t.Context(), access.Session{User: "root"}, []byte(`{"To":9,"Database":"new","Users":[{"Name":"u"}]}`), 0)
		if err == nil || replication.FailureOf(err).Cause != replication.Unavailable || s.created != nil {
			t.Errorf("got %v and databases %v, want Unavailable and none", err, s.created)
		}
	}
}

func TestRequestsRejectedForRoot(t *testing.T) {
	s := newSink()
	s.view.Databases[0].NoReplicate = true
	h := &handler{rights: s, host: s, log: discardLog}
	for want, padding := range map[string]int{"REPLICATE 0 at the sink": 0, "JSON header has": 64 << 10} {
		for _, run := range []method{h.handshake, h.deliver} {
			_, err := run(t.Context(), access.Session{User: "root"}, []byte(`{"Database":"d"}`+strings.Repeat(" ", padding)), 0)
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
	}
}

func TestRetiredSiteIsNotToldToAlterTheHubsName(t *testing.T) {
	s := newSink()
	s.view.Databases[0].NoReplicate = true
	h := &handler{rights: s, host: s, log: discardLog}
	err := h.checkReplicate(t.Context(), access.Session{User: "root"}, "d", true)
	// The database may have another name at the source.
	if err == nil || strings.Contains(err.Error(), "ALTER DATABASE d REPLICATE 0") {
		t.Errorf("got %v, want an error without a statement for the source", err)
	}
}

// FuzzBodies checks that any request of a user without privileges is rejected.
func FuzzBodies(tf *testing.F) {
	f := fuzz.WithMutations(tf)
	f.Add([]byte(`{"Database":"new"}`))
	f.Add([]byte(`{"To":9,"Users":[{"Name":"u"}]}`))
	f.Add([]byte(`{"Database":"d","Group":2,"Stream":{"Sink":2}}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		s := newSink()
		h := &handler{rights: s, host: s, log: discardLog}
		for _, run := range []method{h.handshake, h.deliver, h.importUsers} {
			if _, err := run(t.Context(), access.Session{User: "guest"}, body, 0); err == nil || replication.FailureOf(err).Cause != replication.Refused && err.Error() != h.checkClusterID(9).Error() || s.created != nil {
				t.Errorf("got %v", err)
			}
		}
	})
}

func TestCheckRestored(t *testing.T) {
	var none meta.RestoreMark
	one, two := meta.RestoreMark{Restored: true, RestoreID: 1}, meta.RestoreMark{Restored: true, RestoreID: 2}
	cleared := meta.RestoreMark{RestoreID: 1}
	for name, c := range map[string]struct {
		source, sink meta.RestoreMark
		empty        bool
		refusal      string
	}{
		"no marks":                    {none, none, false, ""},
		"same mark":                   {one, one, false, ""},
		"source is marked":            {one, none, false, "at the source"},
		"sink is marked":              {none, one, false, "at the sink"},
		"different marks":             {one, two, false, "at both"},
		"empty sink inherits":         {one, none, true, ""},
		"restore has just begun":      {none, one, true, "at the sink"},
		"override at the source":      {cleared, none, false, ""},
		"override at the sink":        {none, cleared, false, ""},
		"override of a shared mark":   {cleared, one, false, ""},
		"override of an earlier mark": {two, cleared, false, "at the source"},
	} {
		s := newSink()
		s.view.Databases[0].RestoreMark = c.sink
		err := (&handler{rights: s, host: s}).checkRestored(t.Context(), access.Session{}, replication.HandshakeRequest{Database: "d", Mark: c.source}, c.empty)
		if (err != nil) != (c.refusal != "") || err != nil && !strings.Contains(err.Error(), "from a backup "+c.refusal) {
			t.Errorf("%s: got %v, want refusal %q", name, err, c.refusal)
		}
	}
}

// The advice for other pipes includes dropping one side's database, which would lose a hub's history.
func TestRestoredAdviceForAHub(t *testing.T) {
	restored := meta.RestoreMark{Restored: true, RestoreID: 1}
	for want, marks := range map[string][2]meta.RestoreMark{
		"at the source: ALTER DATABASE plant REPLICATE 1": {restored, {}},
		"hub#restore-a-hub": {{}, restored},
	} {
		s := newSink()
		s.view.Databases[0].Name, s.view.Databases[0].RestoreMark = "plant_ship7", marks[1]
		req := replication.HandshakeRequest{Database: "plant_ship7", Suffix: "_ship7", NoRemovals: true, Mark: marks[0]}
		err := (&handler{rights: s, host: s}).checkRestored(t.Context(), access.Session{}, req, false)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "DROP") {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func (s *fakeSink) Exec(_ context.Context, c command.Command) error {
	if c, ok := c.(command.CreateDatabase); ok {
		s.created = append(s.created, c.Options)
	}
	if c, ok := c.(command.InheritRestoreMark); ok {
		s.view.Databases[0].RestoreMark = meta.RestoreMark{Restored: true, RestoreID: c.RestoreID}
	}
	return nil
}

func TestInvalidNamesAreRejected(t *testing.T) {
	s := newSink()
	h := &handler{rights: s, host: s, log: discardLog}
	root := access.Session{User: "root"}
	if err := h.createDatabase(t.Context(), root, &replication.HandshakeRequest{Database: "a\nb", Options: meta.DefaultOptions()}); err == nil {
		t.Error("a database with a newline in its name was created")
	}
	if _, err := h.importUsers(t.Context(), root, []byte(`{"Users":[{"Name":"a\nb"}]}`), 0); err == nil {
		t.Error("a user with a newline in its name was imported")
	}
}

func TestDatabaseOfASiteGetsALongKeep(t *testing.T) {
	s, req := newSink(), replication.HandshakeRequest{Database: "new", Options: meta.DefaultOptions(), NoRemovals: true}
	req.Options.KeepMinutes = 30 * 24 * 60
	err := (&handler{rights: s, host: s}).createDatabase(t.Context(), access.Session{User: "root"}, &req)
	if err != nil || s.created[0].KeepMinutes != meta.DefaultOptions().KeepMinutes {
		t.Errorf("got %v and databases %v, want the default KEEP", err, s.created)
	}
}

// A backup stores options as SQL, so options that SQL refuses could not be restored.
func TestInvalidOptionsAreRejected(t *testing.T) {
	others := func(list ...meta.Option) func(*meta.Options) { return func(o *meta.Options) { o.Others = list } }
	comp := meta.Option{Name: "comp", Value: "1"}
	for name, c := range map[string]struct {
		change func(*meta.Options)
		valid  bool
	}{
		"valid":               {others(meta.Option{Name: "comment", Value: "it's \\ a\nb"}, comp, meta.Option{Name: "quorum", Value: "2"}), true},
		"negative duration":   {func(o *meta.Options) { o.DurationMinutes = -7 }, false},
		"duration above KEEP": {func(o *meta.Options) { o.KeepMinutes = 1 }, false},
		"unknown":             {others(meta.Option{Name: "x", Value: "; DROP DATABASE d"}), false},
		"twice":               {others(comp, comp), false},
		"hidden in a value":   {others(meta.Option{Name: "comp", Value: "1 REPLICATE 0"}), false},
		"hidden in a name":    {others(meta.Option{Name: "comp 1 cache", Value: "1"}), false},
	} {
		s, req := newSink(), replication.HandshakeRequest{Database: "new", Options: meta.DefaultOptions()}
		c.change(&req.Options)
		err := (&handler{rights: s, host: s}).createDatabase(t.Context(), access.Session{User: "root"}, &req)
		if (err == nil) != c.valid || (s.created != nil) != c.valid {
			t.Errorf("%s: got %v and databases %v", name, err, s.created)
		}
	}
}
