package invite

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/mnode/command"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/test/support/fuzz"
)

func TestRedeem(t *testing.T) {
	now, first, second := time.Now(), id.UUID{2}, id.UUID{3}
	token, fresh, err := NewToken(id.UUID{1}, now.Add(time.Hour))
	if err != nil {
		t.Fatal(err)
	}
	used, err := redeem(fresh, token.secret, first, now)
	if err != nil {
		t.Fatal(err)
	}
	if again, err := redeem(used, token.secret, first, now); err != nil || again != used {
		t.Errorf("repeated by the same directory: %s, %v", again, err)
	}
	for _, c := range []struct {
		setting string
		secret  []byte
		after   time.Duration
		want    string
	}{
		{"", nil, 0, "wrong"},
		{"{}", nil, 0, "wrong"},
		{fresh, hash(token.secret), 0, "wrong"},
		{fresh, token.secret, 2 * time.Hour, "expired"},
		{used, token.secret, 0, "already used"},
	} {
		if _, err := redeem(c.setting, c.secret, second, now.Add(c.after)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}

func FuzzParseToken(plain *testing.F) {
	f := fuzz.WithMutations(plain)
	f.Add(strings.Repeat("b7", 24))
	f.Add(strings.Repeat("a", 48))
	f.Fuzz(func(t *testing.T, text string) {
		token, err := ParseToken(text)
		if err != nil {
			return
		}
		if token.Inviter.IsZero() {
			t.Error("the token would accept any host")
		}
		if again, err := ParseToken(token.Text()); err != nil || again.Text() != token.Text() {
			t.Errorf("round trip: %v", err)
		}
	})
}

// fixedCluster accepts every command, and never changes.
type fixedCluster struct{ view meta.View }

func (c *fixedCluster) View() *meta.View { return &c.view }

func (*fixedCluster) Exec(context.Context, command.Command) error { return nil }

// A host that joins inherits the enrolment key of the cluster rather than that of the inviter's file.
func TestOfferHasStoredEnrolKey(t *testing.T) {
	stored := strings.Repeat("ab", 32)
	view := &meta.View{Settings: map[string]meta.Setting{conf.EnrolKey: {Value: stored}}}
	var s Server
	s.Secrets.Enrol[0] = 1
	var o Offer
	if err := s.addKeys(&o, view, conf.Default(), Joiner{}); err != nil || string(o.Files["enrolKey"]) != stored {
		t.Errorf("got %q, %v", o.Files["enrolKey"], err)
	}
}

// Only a request with the secret gets a response, and only one that uses up the token gets keys.
func FuzzServe(plain *testing.F) {
	f := fuzz.WithMutations(plain)
	secret := []byte("abc")
	stored, err := json.Marshal(invitation{Hash: hash(secret), Expires: time.Now().AddDate(1, 0, 0)})
	if err != nil {
		f.Fatal(err)
	}
	config := conf.Default()
	s := Server{
		Cluster: &fixedCluster{meta.View{Settings: map[string]meta.Setting{conf.Invitation: {Value: string(stored)}}}},
		Config:  func() conf.Config { return config },
		Log:     slog.New(slog.DiscardHandler),
	}
	s.Secrets.Enrol[0] = 1
	f.Add([]byte(`{"Secret":"YWJj"}`))
	f.Add([]byte(`{"Secret":"YWJj","Joiner":{"EndPoint":"b:6030"}}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		response, err := s.Serve(t.Context(), peer.Remote{UUID: id.UUID{1}}, body)
		if err != nil {
			return
		}
		var q request
		if err := json.Unmarshal(body, &q); err != nil || !bytes.Equal(q.Secret, secret) {
			t.Fatalf("accepted without the secret: %v", err)
		}
		if hasKey := strings.Contains(string(response), `"Files":{"enrolKey"`); hasKey != (q.Joiner != nil) {
			t.Errorf("joiner %v got %s", q.Joiner, response)
		}
	})
}
