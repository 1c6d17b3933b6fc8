package mnode

import (
	"cmp"
	"crypto/rand"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/crypto/argon2"
)

// This file applies the commands about accounts, and hashes and verifies passwords. Commands and
// Views hold only the hash of an account's password, as a PHC string ("$argon2id$v=..."). Grants
// are in rights.go.

// Account holds the account settings to change. A nil field leaves the setting unchanged.
type Account struct {
	Enable   *bool `json:",omitempty"`
	Sysinfo  *bool `json:",omitempty"`
	CreateDB *bool `json:",omitempty"`

	ImportUsers *bool `json:",omitempty"`
}

func (a Account) set(u *User) {
	for _, s := range []struct{ from, to *bool }{{a.Enable, &u.Enabled}, {a.Sysinfo, &u.Sysinfo}, {a.CreateDB, &u.CreateDB}, {a.ImportUsers, &u.ImportUsers}} {
		if s.from != nil {
			*s.to = *s.from
		}
	}
}

func (c CreateUser) apply(v *View, now time.Time) Result {
	if c.Name == "" || len(c.Name) > maxUser || strings.ContainsAny(c.Name, ":\x00") {
		return reject(CodeInvalidUser, "Invalid user: %q, want 1 to %d bytes without a colon", c.Name, maxUser)
	}
	if _, err := parseHash(c.Hash); err != nil {
		return reject(CodeInvalidPass, "%v", err)
	}
	i, taken := slices.BinarySearchFunc(v.Users, c.Name, func(u User, n string) int { return cmp.Compare(u.Name, n) })
	if taken {
		return reject(CodeUserExists, "User already exists: %s", c.Name)
	}
	if len(v.Users) >= maxUsers {
		return reject(CodeInvalidUser, "too many users: there are %d", len(v.Users))
	}
	u := User{Name: c.Name, Hash: c.Hash, Created: now, Default: c.Default, Enabled: true, Sysinfo: true}
	c.Account.set(&u)
	v.Users = slices.Insert(v.Users, i, u)
	return Result{}
}

func (c AlterUser) apply(v *View, _ time.Time) Result {
	u := mutableUser(v, c.Name)
	if u == nil {
		return reject(CodeInvalidUser, "Invalid user: %s", c.Name)
	}
	if u.Super && c.Account != (Account{}) {
		return reject(CodeInvalidUser, "Invalid user: %s is a super user and always has all privileges", c.Name)
	}
	if c.Hash != "" {
		if _, err := parseHash(c.Hash); err != nil {
			return reject(CodeInvalidPass, "%v", err)
		}
		u.Hash, u.Default = c.Hash, c.Default
	}
	if c.EndTokens {
		u.TokenGeneration++
	}
	c.Account.set(u)
	return Result{}
}

func (c DropUser) apply(v *View, now time.Time) Result {
	i := slices.IndexFunc(v.Users, func(u User) bool { return u.Name == c.Name })
	switch {
	case i < 0:
		return reject(CodeInvalidUser, "Invalid user: %s", c.Name)
	case v.Users[i].Super:
		return reject(CodeInvalidUser, "Invalid user: %s cannot be dropped", c.Name)
	}
	addGrantTombstone(v, v.Users[i], Grant{}, now)
	v.Users = slices.Delete(v.Users, i, i+1)
	v.SavedGrants = slices.DeleteFunc(v.SavedGrants, func(s SavedGrant) bool { return s.User == c.Name })
	return Result{}
}

// The argon2id parameters are OWASP's second recommendation: about 20 ms and 19 MiB per check.
// Checks are rare, because node/api caches verified credentials.
const (
	argonMemoryKiB = 19 << 10
	argonPasses    = 2
	argonThreads   = 1
	saltBytes      = 16
	keyBytes       = 32
	maxHash        = 256 // bytes of a stored hash in PHC form
)

const (
	minPassword = 8 // as in SQL
	maxPassword = 255
	// DefaultPassword is the password of root in a new cluster, as the source documents specify.
	// The cluster warns about it until it is changed.
	DefaultPassword = "taosdata"
)

// HashPassword returns the salted hash of a password in PHC form.
func HashPassword(password string) (string, error) {
	if len(password) < minPassword || len(password) > maxPassword {
		return "", fail(CodeInvalidPass, "Invalid password: want %d to %d bytes", minPassword, maxPassword)
	}
	salt := make([]byte, saltBytes)
	rand.Read(salt) // never fails (crypto/rand, Go 1.24)
	key := argon2.IDKey([]byte(password), salt, argonPasses, argonMemoryKiB, argonThreads, keyBytes)
	return hash{memoryKiB: argonMemoryKiB, passes: argonPasses, threads: argonThreads, salt: salt, key: key}.String(), nil
}

// hash is a parsed PHC string.
type hash struct {
	memoryKiB, passes uint32
	threads           uint8
	salt, key         []byte
}

func (h hash) String() string {
	return fmt.Sprintf("$argon2id$v=%d$m=%d,t=%d,p=%d$%s$%s", argon2.Version, h.memoryKiB, h.passes, h.threads,
		base64.RawStdEncoding.EncodeToString(h.salt), base64.RawStdEncoding.EncodeToString(h.key))
}

func parseHash(s string) (hash, error) {
	var h hash
	if len(s) > maxHash {
		return h, fmt.Errorf("password hash: %d bytes, at most %d", len(s), maxHash)
	}
	parts := strings.Split(s, "$")
	if len(parts) != 6 || parts[0] != "" || parts[1] != "argon2id" || parts[2] != fmt.Sprintf("v=%d", argon2.Version) {
		return h, fmt.Errorf("password hash: want argon2id version %d", argon2.Version)
	}
	if _, err := fmt.Sscanf(parts[3], "m=%d,t=%d,p=%d", &h.memoryKiB, &h.passes, &h.threads); err != nil {
		return h, fmt.Errorf("password hash: %w", err)
	}
	// Unauthenticated clients can trigger this computation, so an imported hash must not set its
	// cost.
	if h.memoryKiB != argonMemoryKiB || h.passes != argonPasses || h.threads != argonThreads {
		return h, fmt.Errorf("password hash: cost is %s, want m=%d,t=%d,p=%d", parts[3], argonMemoryKiB, argonPasses, argonThreads)
	}
	var err error
	if h.salt, err = base64.RawStdEncoding.DecodeString(parts[4]); err != nil {
		return h, fmt.Errorf("password hash: salt: %w", err)
	}
	if h.key, err = base64.RawStdEncoding.DecodeString(parts[5]); err != nil {
		return h, fmt.Errorf("password hash: key: %w", err)
	}
	if len(h.salt) < 8 || len(h.key) < 16 {
		return h, fmt.Errorf("password hash: salt of %d and key of %d bytes are too short", len(h.salt), len(h.key))
	}
	if h.String() != s {
		return h, errors.New("password hash: not in canonical form")
	}
	return h, nil
}

// Verify checks a password and returns the account. It takes about 20 ms of CPU even if the user
// does not exist, so that timing does not reveal valid names.
func (v *View) Verify(user, password string) (User, error) {
	denied := fail(CodeAuthFailure, "Authentication failure")
	u, known := v.User(user)
	h, err := parseHash(u.Hash)
	if err != nil {
		h = hash{memoryKiB: argonMemoryKiB, passes: argonPasses, threads: argonThreads, salt: make([]byte, saltBytes), key: make([]byte, keyBytes)}
	}
	if len(password) > maxPassword {
		return User{}, denied
	}
	key := argon2.IDKey([]byte(password), h.salt, h.passes, h.memoryKiB, h.threads, uint32(len(h.key)))
	if !known || !u.Enabled || err != nil || subtle.ConstantTimeCompare(key, h.key) != 1 {
		return User{}, denied
	}
	return u, nil
}
