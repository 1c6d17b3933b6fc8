package api

import (
	"bytes"
	"context"
	"crypto/des"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
)

// This file issues and checks login tokens. A token is signed with the cluster secret and is not
// stored, so every host accepts it. It ends when it expires, when it is logged out (logout.go), or when
// the secret or the user's password changes.
//
// Invariant: a display token is accepted only while its account may do nothing but read. A later
// GRANT therefore cannot turn the token on an unattended screen into one that changes data.

// tokenKind is covered by the MAC, so a token of one kind cannot pass as another.
type tokenKind string

const (
	loginToken   tokenKind = "login token"
	displayToken tokenKind = "display token"
)

// tokenOverhead is the length of a token without the user name. The layout is: expiry
// (8 bytes, Unix seconds), nonce (8), user, MAC (16). The MAC also covers the stored hash,
// so changing a password invalidates all of the user's tokens.
const tokenOverhead = 8 + 8 + 16

// Token issues a token for a session that has logged in with a password.
func (a *Authenticator) Token(ctx context.Context, s access.Session) (string, error) {
	return a.issueToken(ctx, s, loginToken, tokenLifetime)
}

// issueToken signs with the hash that the session's password has matched, which may no longer be the current one.
func (a *Authenticator) issueToken(ctx context.Context, s access.Session, kind tokenKind, lifetime time.Duration) (string, error) {
	if s.Token {
		return "", ErrAuthFailed // otherwise a stolen token could be renewed indefinitely
	}
	user, account := s.User, s.Login
	if account == nil { // root on the Unix socket
		account = new(a.users.User(user))
	}
	if kind == displayToken && !account.OnlyReads() {
		return "", fmt.Errorf("%w: user %s may do more than read; for a wall display, create an account and grant it only READ",
			ErrAuthFailed, user)
	}

	a.logFor(user).Info("token issued", "user", user, "from", formatAddress(clientAddress(ctx)), "display", kind == displayToken)

	// After a flood of logouts, a token with the usual expiry could be among those that have ended.
	ended := a.logoutsOf(meta.TokenOwner{User: user, Display: kind == displayToken})
	expires := max(time.Now().Add(lifetime).Unix(), ended.Until+1)

	b := binary.BigEndian.AppendUint64(nil, uint64(expires))
	var nonce [8]byte
	rand.Read(nonce[:])
	b = append(append(b, nonce[:]...), user...)
	return base64.RawURLEncoding.EncodeToString(append(b, a.tokenMAC(kind, b, *account)...)), nil
}

// tokenMAC signs the expiry, nonce and user in body, together with the kind and the user's password hash.
func (a *Authenticator) tokenMAC(kind tokenKind, body []byte, account meta.User) []byte {
	mac := hmac.New(sha256.New, a.secret())
	mac.Write([]byte(kind))
	mac.Write(body)
	mac.Write([]byte(loginVersion(account)))
	return mac.Sum(nil)[:16]
}

// checkToken authenticates the token of an "Authorization: Taosd" header. It tries two formats: a
// token that Token has issued, and then TDengine's format, which contains the password and is
// checked like any password. Only the first sets Session.Token.
//
// An expired, revoked or forged token yields ErrAuthFailed. A string that fits neither format and
// is not URL-safe base64 yields ErrAuthTaosd.
func (a *Authenticator) checkToken(ctx context.Context, token string) (s access.Session, err error) {
	id, account, err := a.verifyToken(token)
	if err == nil {
		s, err = a.acceptToken(ctx, id, account)
		return s, withTokenOwner(err, account)
	}

	if user, password, ok := decodeTDengineToken(token); ok {
		return a.Login(ctx, user, password)
	}

	a.logRefusedToken(ctx, account.Name, "invalid or revoked") // no other bytes of a token are logged
	return s, withTokenOwner(err, account)
}

// A tokenError is the refusal of a token that names an account. The client has not proved to be that account.
type tokenError struct {
	error
	owner string
}

func (e *tokenError) Unwrap() error { return e.error }

// withTokenOwner returns err, which may be nil, as a tokenError if the token has named an account.
func withTokenOwner(err error, owner meta.User) error {
	if owner.Name == "" || !errors.Is(err, ErrAuthFailed) {
		return err
	}
	return &tokenError{err, owner.Name}
}

// verifyToken checks the format and the MAC of a token, and fails with the errors of checkToken. Even then,
// account is the one that the token names, if that is enabled.
func (a *Authenticator) verifyToken(token string) (id meta.Token, account meta.User, err error) {
	b, err := base64.RawURLEncoding.DecodeString(token)
	if err != nil {
		return id, account, ErrAuthTaosd
	}
	if len(b) <= tokenOverhead {
		return id, account, ErrAuthFailed
	}

	body, sum := b[:len(b)-16], b[len(b)-16:]
	account = a.users.User(string(body[16:]))
	isLogin := hmac.Equal(sum, a.tokenMAC(loginToken, body, account))
	isDisplay := !isLogin && hmac.Equal(sum, a.tokenMAC(displayToken, body, account))
	if !account.Enabled {
		return id, meta.User{}, ErrAuthFailed
	}
	if !isLogin && !isDisplay {
		return id, account, ErrAuthFailed
	}

	id.TokenOwner = meta.TokenOwner{User: account.Name, Display: isDisplay}
	id.TokenID = meta.TokenID{Expires: int64(binary.BigEndian.Uint64(body)), Nonce: binary.BigEndian.Uint64(body[8:])}
	return id, account, nil
}

// acceptToken completes the login with a verified token, unless that has ended.
func (a *Authenticator) acceptToken(ctx context.Context, id meta.Token, account meta.User) (access.Session, error) {
	var refusal string
	switch {
	case id.Display && !account.OnlyReads(): // the account has gained rights since the token was issued
		refusal = "the account of a display may do more than read"
	case time.Now().Unix() >= id.Expires:
		refusal = "expired"
	case a.isLoggedOut(id):
		refusal = "logged out"
	}
	if refusal != "" {
		a.logRefusedToken(ctx, account.Name, refusal)
		return access.Session{}, ErrAuthFailed
	}

	s, err := a.accept(ctx, account)
	s.Token, s.TokenID = true, id
	if conn, _ := ctx.Value(connKey{}).(*clientConn); conn != nil { // for checkLogin
		conn.loginValid.Store(new(func() bool { return a.isCurrent(account) && !a.isLoggedOut(id) }))
	}
	return s, err
}

func (a *Authenticator) logRefusedToken(ctx context.Context, user, reason string) {
	a.logFor(user).Warn("token refused", "user", user, "from", formatAddress(clientAddress(ctx)), "reason", reason)
}

// tdengineTokenKey is the published DES key of TDengine's tokens. Such a token is only an
// obfuscated password, so it is accepted but never issued.
var tdengineTokenKey = []byte{64, 182, 122, 48, 86, 115, 253, 68}

// decodeTDengineToken decodes a TDengine token, which existing scripts may have stored. It is the
// base64 of the DES-ECB encryption of the user, padded to 24 bytes, and the password,
// padded to 24 bytes or the next multiple of 8.
func decodeTDengineToken(token string) (user, password string, ok bool) {
	b, err := base64.StdEncoding.DecodeString(token)
	if err != nil || len(b) < 48 || len(b)%8 != 0 || len(b) > 24+256 {
		return "", "", false
	}
	block, err := des.NewCipher(tdengineTokenKey)
	if err != nil {
		return "", "", false
	}
	for chunk := range slices.Chunk(b, des.BlockSize) {
		block.Decrypt(chunk, chunk)
	}
	user, password = untilZero(b[:24]), untilZero(b[24:])
	return user, password, user != "" && password != ""
}

func untilZero(b []byte) string {
	b, _, _ = bytes.Cut(b, []byte{0})
	return string(b)
}
