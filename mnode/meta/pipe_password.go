package meta

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/sha256"

	"github.com/tarbitrator/tarbitrator/consensus/peer"
)

// This file encrypts the password with which a pipe logs in to the cluster that it replicates to.
//
// The password of a pipe is encrypted with a key derived from the cluster's secret. The
// master encrypts it before it proposes a command, so no log entry, snapshot or cached View
// holds the plain text. The secret is stored in the same directory: this guards against
// accidental disclosure, not against a reader of the whole data directory.
//
// Invariant: every PipeSink.Encrypted of a View is encrypted under that View's Cluster.Secret.

const nonceBytes = 12 // of AES-GCM

func keyedHash(secret peer.Secret, text string) []byte {
	h := hmac.New(sha256.New, secret[:])
	h.Write([]byte(text))
	return h.Sum(nil)
}

func passwordCipher(secret peer.Secret) cipher.AEAD {
	block, _ := aes.NewCipher(keyedHash(secret, "pipe password key")) // 32 bytes are a valid key
	aead, _ := cipher.NewGCM(block)                                   // and AES is a valid cipher
	return aead
}

// EncryptPassword returns the nonce and the AES-256-GCM ciphertext of a password. The nonce is a
// keyed hash of the password, so that all replicas compute the same bytes.
func (c Cluster) EncryptPassword(password string) []byte {
	nonce := keyedHash(c.Secret, "pipe password nonce "+password)[:nonceBytes:nonceBytes]
	return passwordCipher(c.Secret).Seal(nonce, nonce, []byte(password), nil)
}

// DecryptPassword reverses EncryptPassword. It also tries the former secret, for a command that was
// proposed while the secret changed. It returns "" if neither fits.
func (c Cluster) DecryptPassword(encrypted []byte) string {
	if len(encrypted) < nonceBytes {
		return ""
	}
	for _, secret := range []peer.Secret{c.Secret, c.Former} {
		if password, err := passwordCipher(secret).Open(nil, encrypted[:nonceBytes], encrypted[nonceBytes:], nil); err == nil {
			return string(password)
		}
	}
	return ""
}
