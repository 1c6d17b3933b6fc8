package meta

import (
	"crypto/rand"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"

	"golang.org/x/crypto/argon2"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
)

// This file hashes the passwords of accounts with argon2id. Commands and Views hold only the hash,
// in the string format of the Password Hashing Competition (PHC): "$argon2id$v=...".
// User.VerifyPassword checks a password against it.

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
	// DefaultPassword is the password of root in a new cluster, as in TDengine, if the setting
	// defaultPassword is 1. The cluster warns about it until it is changed.
	DefaultPassword = "taosdata"
)

// hashMemoryKiB is the cost of new hashes. Only CheapenHashesForTests changes it.
var hashMemoryKiB uint32 = argonMemoryKiB

// CheapenHashesForTests gives the new hashes of this process the minimum cost. Otherwise hashing is
// most of the work of starting a host. A process that has not called it refuses such hashes.
// It must be called before any other function of this package.
func CheapenHashesForTests() { hashMemoryKiB = 8 }

// HashPassword returns the salted hash of a password in PHC form.
func HashPassword(password string) (string, error) {
	if len(password) < minPassword || len(password) > maxPassword {
		return "", Errorf(errcode.InvalidPass, "Invalid password: want %d to %d bytes", minPassword, maxPassword)
	}

	salt := make([]byte, saltBytes)
	rand.Read(salt) // never fails (crypto/rand, Go 1.24)
	key := argon2.IDKey([]byte(password), salt, argonPasses, hashMemoryKiB, argonThreads, keyBytes)
	return hash{memoryKiB: hashMemoryKiB, passes: argonPasses, threads: argonThreads, salt: salt, key: key}.String(), nil
}

// VerifyPassword reports whether u may log in with password. It takes about 20 ms of CPU even for the zero User,
// so that timing does not reveal valid names.
func (u User) VerifyPassword(password string) bool {
	h, err := parseHash(u.Hash)
	if err != nil {
		// An unknown user has no hash. Checking against a dummy takes the same time as for a real account.
		h = hash{
			memoryKiB: hashMemoryKiB,
			passes:    argonPasses,
			threads:   argonThreads,
			salt:      make([]byte, saltBytes),
			key:       make([]byte, keyBytes),
		}
	}
	if len(password) > maxPassword {
		return false
	}

	key := argon2.IDKey([]byte(password), h.salt, h.passes, h.memoryKiB, h.threads, uint32(len(h.key)))
	return err == nil && u.Enabled && subtle.ConstantTimeCompare(key, h.key) == 1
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

// CheckHash returns an error unless s is a canonical hash with the cost that HashPassword uses.
func CheckHash(s string) error {
	_, err := parseHash(s)
	return err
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
	knownMemory := h.memoryKiB == argonMemoryKiB || h.memoryKiB == hashMemoryKiB
	if !knownMemory || h.passes != argonPasses || h.threads != argonThreads {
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
