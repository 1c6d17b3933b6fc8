package command

import (
	"testing"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
)

func TestLogoutsOfOneOwnerEndNoTokenOfAnother(t *testing.T) {
	v, run := newCluster()
	run(CreateUser{Name: "u", Hash: testHash})
	token := func(user string, display bool, n int) meta.Token {
		return meta.Token{
			TokenOwner: meta.TokenOwner{User: user, Display: display},
			TokenID:    meta.TokenID{Expires: t0.Unix() + 60 + int64(n), Nonce: 1},
		}
	}
	run(LogOut{token("root", false, 1)})
	published := v.Clone()
	for n := range 2 * meta.MaxLogouts {
		run(LogOut{token("u", false, n)})
	}

	if !v.IsLoggedOut(token("root", false, 1)) || !v.IsLoggedOut(token("u", false, 0)) {
		t.Error("a token is valid again")
	}
	if v.IsLoggedOut(token("root", false, 0)) || v.IsLoggedOut(token("u", true, 0)) || published.IsLoggedOut(token("u", false, 0)) {
		t.Error("the logouts have reached another account, a display or a published View")
	}

	run(DropUser{Name: "u"})
	if run(LogOut{token("root", false, 2)}); len(v.Logouts) != 1 {
		t.Errorf("%d owners have a record, want only root", len(v.Logouts))
	}
}

// The replicas of an earlier level keep the token, and all replicas must agree.
func TestEndOfSecretChangeRevokesJoinToken(t *testing.T) {
	for l, want := range map[level.Level]string{level.Sixth: "pending", level.Seventh: ""} {
		v, run := newCluster()
		v.Level = l
		run(ChangeSecret{Secret: peer.Secret{9}})
		run(SetSetting{Name: conf.Invitation, Value: "pending"})
		if run(EndSecret{Number: 1}); v.Setting(conf.Invitation) != want {
			t.Errorf("level %d: got %q, want %q", l, v.Setting(conf.Invitation), want)
		}

		run(SetSetting{Name: conf.Invitation, Value: "later"})
		if run(EndSecret{Number: 1}); v.Setting(conf.Invitation) != "later" {
			t.Errorf("level %d: a repeated command has revoked a later token", l)
		}
	}
}
