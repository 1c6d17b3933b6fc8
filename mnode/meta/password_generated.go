package meta

import (
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"fmt"
	"hash/crc32"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/level"
	"github.com/tarbitrator/tarbitrator/internal/sql"
)

// This file generates passwords, and gives them a fast hash (User.FastHash). They have 130 random bits, so no number of
// guesses finds one, and a slow hash adds nothing. See docs/internals/decisions/0075-generated-passwords.md.
//
// A generated password is generatedPrefix, 26 random characters of base32, and the CRC-32 of both in 8 hexadecimal digits.
// An account from before level 6 may have the short form, which is only the random characters.
//
// Invariant: only a generated password has a fast hash, because that is checked without any limit on guesses.

const (
	generatedPrefix = "tnode_"
	randomChars     = 26
	base32Alphabet  = "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567" // that of rand.Text
)

// GeneratePassword returns a new random password. It needs no quoting in SQL, a URL or a shell.
func GeneratePassword() string { return formatGenerated(rand.Text()[:randomChars]) }

func formatGenerated(random string) string {
	text := generatedPrefix + random
	return fmt.Sprintf("%s%08x", text, crc32.ChecksumIEEE([]byte(text)))
}

// IsGeneratedPassword reports whether password has the prefix and the checksum of GeneratePassword.
func IsGeneratedPassword(password string) bool {
	rest, hasPrefix := strings.CutPrefix(password, generatedPrefix)
	return hasPrefix && len(rest) > randomChars && password == formatGenerated(rest[:randomChars])
}

// IsGenerated reports whether password, as that of u, counts as generated. A person could have typed the short
// form, so that counts only for accounts like those that tnode collector add and tnode pipe start create.
func (u User) IsGenerated(password string) bool {
	if len(password) != randomChars || strings.Trim(password, base32Alphabet) != "" {
		return IsGeneratedPassword(password)
	}
	if u.Super || u.Sysinfo {
		return false
	}
	return u.IsCollector() || sql.IsPipeAccount(u.Name)
}

// FastHash returns the fast hash of a generated password whose slow hash is hash. The slow hash serves as its salt.
func FastHash(hash, password string) string {
	sum := sha256.Sum256([]byte(hash + "\x00" + password))
	return hex.EncodeToString(sum[:])
}

// CheckFastHash returns an error unless s is empty or has the length of a fast hash.
func CheckFastHash(s string) error {
	if want := hex.EncodedLen(sha256.Size); s != "" && len(s) != want {
		return fmt.Errorf("fast password hash: %d bytes, want %d", len(s), want)
	}
	return nil
}

// MatchesFastHash reports whether u may log in with password according to its fast hash. It computes a hash even if u has
// none, so that timing does not reveal which accounts do.
func (u User) MatchesFastHash(password string) bool {
	matches := subtle.ConstantTimeCompare([]byte(FastHash(u.Hash, password)), []byte(u.FastHash)) == 1
	return matches && u.Enabled
}

// StorableFastHash returns fastHash, or "" if the cluster's level is too low to store it. In that case the account gets
// its fast hash at a login after the upgrade.
func (v *View) StorableFastHash(fastHash string) string {
	if !v.Level.Has(level.Sixth) {
		return ""
	}
	return fastHash
}
