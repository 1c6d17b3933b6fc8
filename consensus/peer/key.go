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

// Key is the secret half of a data directory's key pair. The directory's name is a
// hash of the public half, so no process speaks as a directory whose Key it lacks, and
// whoever knows the name needs to be told nothing more. The zero Key is none.
type Key [32]byte

// NewKey draws the Key of a new directory.
func NewKey() Key {
	var k Key
	rand.Read(k[:]) // never fails (crypto/rand, Go 1.24)
	return k
}

// UUID is the name of the directory that has k.
func (k Key) UUID() id.UUID { return nameOf([32]byte(k.private().PublicKey().Bytes())) }

func (k Key) private() *ecdh.PrivateKey { return privateKey(k[:]) }

// nameOf is the name of the directory with a public key.
func nameOf(public [32]byte) id.UUID {
	sum := sha256.Sum256(append([]byte("tarbitrator directory 1 "), public[:]...))
	return id.UUID(sum[:16])
}

// privateKey reads an X25519 key: any 32 bytes are one (RFC 7748, section 5).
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

// MarshalText writes the key itself: only files use it.
func (k Key) MarshalText() ([]byte, error) { return []byte(hex.EncodeToString(k[:])), nil }

// UnmarshalText reads what MarshalText wrote.
func (k *Key) UnmarshalText(b []byte) error { return decodeHex(k[:], b, "key of a data directory") }

// VotesKey is the public half of a key pair that follows from a cluster's secret. An
// arbitrator keeps it in place of the secret: it tells the cluster's hosts from
// others, and is good for nothing else.
type VotesKey [32]byte

// votesKey is the private half.
func (s Secret) votesKey() *ecdh.PrivateKey {
	b, err := hkdf.Key(sha256.New, s[:], nil, "tarbitrator votes 1", 32)
	if err != nil {
		panic(fmt.Sprintf("peer: derive the key for votes: %v", err)) // 32 bytes are never too many
	}
	return privateKey(b)
}

// VotesKeys are those of the secrets that are valid in a cluster.
type VotesKeys struct {
	Number uint32   // of the newest secret: it counts the changes
	Newest VotesKey // zero: the cluster is not known
	Former VotesKey // of the one before; zero: that one is not valid any more
}

// VotesKeys returns what the arbitrator may know of i.
func (i *Identity) VotesKeys() VotesKeys {
	k := VotesKeys{Number: i.Number, Newest: VotesKey(i.Secret.votesKey().PublicKey().Bytes())}
	if i.Former != (Secret{}) {
		k.Former = VotesKey(i.Former.votesKey().PublicKey().Bytes())
	}
	return k
}

// Follows reports whether k is a later state of a cluster than old: a secret is
// added, then the one before it ends.
func (k VotesKeys) Follows(old VotesKeys) bool {
	return k.Number > old.Number || k.Number == old.Number && k.Former == VotesKey{} && old.Former != VotesKey{}
}

// Has reports whether key is valid.
func (k VotesKeys) Has(key VotesKey) bool {
	return key != VotesKey{} && (key == k.Newest || key == k.Former)
}

// common returns the newest key that k and known have in common, zero if there is
// none, and whether it is k's former one.
func (k VotesKeys) common(known VotesKeys) (key VotesKey, former bool) {
	for i, mine := range [...]VotesKey{k.Newest, k.Former} {
		if known.Has(mine) {
			return mine, i == 1
		}
	}
	return VotesKey{}, false
}

// secret returns one of the valid secrets by its number.
func (i *Identity) secret(number uint32) (Secret, bool) {
	switch {
	case number == i.Number:
		return i.Secret, true
	case number+1 == i.Number && i.Former != Secret{}:
		return i.Former, true
	}
	return Secret{}, false
}

// Secret is what the members of a cluster share to prove themselves to each
// other and to the arbitrator. It is never printed.
type Secret [32]byte

// String hides the secret.
func (Secret) String() string { return "(secret)" }

// LogValue hides the secret from slog.
func (Secret) LogValue() slog.Value { return slog.StringValue("(secret)") }

// MarshalText writes the secret itself: only files and the wire use it.
func (s Secret) MarshalText() ([]byte, error) { return []byte(hex.EncodeToString(s[:])), nil }

// UnmarshalText reads what MarshalText wrote.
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
