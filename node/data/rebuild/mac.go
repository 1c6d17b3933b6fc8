package rebuild

import (
	"crypto/hmac"
	"crypto/sha256"
)

// A seal opens only with the private half of the recovery key, which no host has. So that a backup can
// recognize the files of earlier ones, hosts also compute MACs. Their key is the public half, which is secret
// too. It outlasts a change of the cluster's secret and a rebuild, and never leaves a host for this purpose.

// mac returns the backup.Rebuild.MAC of a hash.
func mac(public string, sum []byte) []byte { return keyedHash(public, "tnode backup MAC\x00", sum) }

// keyID returns the backup.Rebuild.KeyID of a recovery key.
func keyID(public string) []byte { return keyedHash(public, "tnode backup key ID\x00", nil) }

func keyedHash(key, purpose string, message []byte) []byte {
	h := hmac.New(sha256.New, []byte(key))
	h.Write([]byte(purpose))
	h.Write(message)
	return h.Sum(nil)
}
