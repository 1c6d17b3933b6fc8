// Package invite implements the tokens of tnode invite and tnode join.
//
// As in k3s and kubeadm, a token has two halves: the hash of the server's public key, and a secret.
// The new host verifies the first before it sends the second. Here the hash is the UUID of the
// inviting host's data directory, which the transport authenticates.
//
//	tnode join                        inviting host
//	    │ ── Preview(secret) ─────────────▶ │  changes nothing
//	    │ ◀─ settings, names of the hosts ─ │
//	    │ ── Accept(secret, endpoint) ────▶ │  binds the token to the caller's directory,
//	    │ ◀─ keys ───────────────────────── │  and runs CREATE DNODE or RESTORE DNODE for it
//
// The new host then starts, and is admitted like any other (node/host/join.go). Its directory may
// repeat both calls until the token expires. The only state is the cluster setting conf.Invitation.
package invite

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base32"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

const secretBytes = 14 // 112 bits, which gives a token of 48 characters without padding

// A Token lets one host join a cluster.
type Token struct {
	Inviter id.UUID
	secret  []byte
}

// NewToken returns a token, and the value of conf.Invitation that makes it valid until expires.
func NewToken(inviter id.UUID, expires time.Time) (t Token, setting string, err error) {
	t = Token{inviter, make([]byte, secretBytes)}
	rand.Read(t.secret) // never fails (crypto/rand, Go 1.24)
	text, err := json.Marshal(invitation{Hash: hash(t.secret), Expires: expires})
	return t, string(text), err
}

// Text returns the form that ParseToken accepts. It contains the secret.
func (t Token) Text() string {
	return strings.ToLower(base32.StdEncoding.EncodeToString(append(t.Inviter[:], t.secret...)))
}

// ParseToken parses the result of Token.Text. Its error does not include the input.
func ParseToken(text string) (Token, error) {
	const pinBytes = len(id.UUID{})
	b, err := base32.StdEncoding.DecodeString(strings.ToUpper(text))
	if err != nil || len(b) != pinBytes+secretBytes || id.UUID(b).IsZero() {
		return Token{}, errors.New("the token is malformed: copy the whole line that tnode invite prints")
	}
	return Token{id.UUID(b), b[pinBytes:]}, nil
}

// An invitation is the stored state of the cluster's newest token.
type invitation struct {
	Hash    []byte
	Expires time.Time // by the inviting host's clock
	UsedBy  id.UUID   `json:",omitzero"`
}

func hash(secret []byte) []byte {
	sum := sha256.Sum256(secret)
	return sum[:]
}

// redeem checks that caller may use secret, and returns the new value of the setting.
func redeem(setting string, secret []byte, caller id.UUID, now time.Time) (string, error) {
	const remedy = "run tnode invite on that host for a new one"
	var stored invitation
	err := json.Unmarshal([]byte(setting), &stored)
	switch {
	case err != nil, subtle.ConstantTimeCompare(stored.Hash, hash(secret)) != 1:
		return "", errors.New("the token is wrong, or a newer one or a change of the secret has ended it: " + remedy)
	case !stored.UsedBy.IsZero() && stored.UsedBy != caller:
		return "", errors.New("another host has already used the token: " + remedy)
	case now.After(stored.Expires):
		return "", fmt.Errorf("the token expired at %s UTC: %s", stored.Expires.UTC().Format(time.DateTime), remedy)
	}
	stored.UsedBy = caller
	text, err := json.Marshal(stored)
	return string(text), err
}
