package peer

import (
	"crypto/ecdh"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"log/slog"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// This file defines the credentials of the handshake. A Key identifies one data directory. A Secret
// proves membership of a cluster to its hosts. A VotesKey is derived from the secret, and lets an
// arbitrator verify that membership without knowing the secret.

// A Key is the private key of a data directory. The directory's UUID is a hash of the public key,
// so a process cannot impersonate a directory without its Key, and the UUID is enough to
// authenticate it. The zero Key means no key.
type Key [32]byte

// NewKey generates a random Key for a new directory.
func NewKey() Key {
	var k Key
	rand.Read(k[:]) // never fails (crypto/rand, Go 1.24)
	return k
}

// UUID returns the UUID of the directory that owns k.
func (k Key) UUID() id.UUID { return directoryUUID([32]byte(k.private().PublicKey().Bytes())) }

func (k Key) private() *ecdh.PrivateKey { return privateKey(k[:]) }

// directoryUUID returns the UUID of the directory with the given public key.
func directoryUUID(public [32]byte) id.UUID {
	sum := sha256.Sum256(append([]byte("tarbitrator directory 1 "), public[:]...))
	return id.UUID(sum[:16])
}

// privateKey parses an X25519 private key. Any 32 bytes are valid (RFC 7748, section 5).
func privateKey(b []byte) *ecdh.PrivateKey {
	k, err := ecdh.X25519().NewPrivateKey(b)
	if err != nil {
		panic(fmt.Sprintf("peer: private key of %d bytes: %v", len(b), err))
	}
	return k
}

// String hides the key.
func (Key) String() string { return "(secret)" }

// LogValue hides the key from slog.
func (Key) LogValue() slog.Value { return slog.StringValue("(secret)") }

// MarshalText returns the unredacted key in hexadecimal. It is meant only for files.
func (k Key) MarshalText() ([]byte, error) { return []byte(hex.EncodeToString(k[:])), nil }

// UnmarshalText parses the output of MarshalText.
func (k *Key) UnmarshalText(b []byte) error { return decodeHex(k[:], b, "key of a data directory") }

// A VotesKey is the public half of a key pair that is derived from a cluster's secret. An
// arbitrator stores it instead of the secret. It can only be used to authenticate the cluster's
// hosts.
type VotesKey [32]byte

// votesKey derives the private half of the VotesKey from s.
func (s Secret) votesKey() *ecdh.PrivateKey {
	b, err := hkdf.Key(sha256.New, s[:], nil, "tarbitrator votes 1", 32)
	if err != nil {
		panic(fmt.Sprintf("peer: derive the key for votes: %v", err)) // 32 bytes are within the limit of HKDF
	}
	return privateKey(b)
}

// VotesKeys holds the keys for the valid secrets of a cluster.
type VotesKeys struct {
	SecretVersion uint32   // version of the newest secret
	Newest        VotesKey // zero if the cluster is unknown
	Former        VotesKey // key for the previous secret; zero once that is revoked
}

// VotesKeys returns the public keys of i, which may be given to an arbitrator.
func (i *Identity) VotesKeys() VotesKeys {
	k := VotesKeys{SecretVersion: i.SecretVersion, Newest: VotesKey(i.Secret.votesKey().PublicKey().Bytes())}
	if i.PreviousSecret != (Secret{}) {
		k.Former = VotesKey(i.PreviousSecret.votesKey().PublicKey().Bytes())
	}
	return k
}

// NewerThan reports whether k is a later stage of secret rotation than old. A rotation first adds a
// secret, and then revokes the previous one.
func (k VotesKeys) NewerThan(old VotesKeys) bool {
	if k.SecretVersion != old.SecretVersion {
		return k.SecretVersion > old.SecretVersion
	}
	return k.Former == VotesKey{} && old.Former != VotesKey{}
}

// Has reports whether key is k.Newest or k.Former. The zero key never matches.
func (k VotesKeys) Has(key VotesKey) bool {
	return key != VotesKey{} && (key == k.Newest || key == k.Former)
}

// common returns the newest key that is in both k and known, or zero, and reports whether it is
// k.Former.
func (k VotesKeys) common(known VotesKeys) (key VotesKey, former bool) {
	for i, mine := range [...]VotesKey{k.Newest, k.Former} {
		if known.Has(mine) {
			return mine, i == 1
		}
	}
	return VotesKey{}, false
}

// secret returns the secret with the given version, and reports whether it is valid.
func (i *Identity) secret(version uint32) (Secret, bool) {
	switch {
	case version == i.SecretVersion:
		return i.Secret, true
	case version+1 == i.SecretVersion && i.PreviousSecret != Secret{}:
		return i.PreviousSecret, true
	}
	return Secret{}, false
}

// A Secret is shared by the members of a cluster, which use it to authenticate to each other and
// to the arbitrator. It is never printed.
type Secret [32]byte

// String hides the secret.
func (Secret) String() string { return "(secret)" }

// LogValue hides the secret from slog.
func (Secret) LogValue() slog.Value { return slog.StringValue("(secret)") }

// MarshalText returns the unredacted secret in hexadecimal. It is meant only for files and the
// wire.
func (s Secret) MarshalText() ([]byte, error) { return []byte(hex.EncodeToString(s[:])), nil }

// UnmarshalText parses the output of MarshalText.
func (s *Secret) UnmarshalText(b []byte) error { return decodeHex(s[:], b, "secret") }

// decodeHex fills dst from hexadecimal text. On error dst is unchanged.
func decodeHex(dst, text []byte, name string) error {
	raw, err := hex.DecodeString(string(text))
	if err != nil || len(raw) != len(dst) {
		return fmt.Errorf("%s: want %d hexadecimal digits", name, 2*len(dst))
	}
	copy(dst, raw)
	return nil
}
