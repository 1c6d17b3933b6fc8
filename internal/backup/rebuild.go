package backup

import (
	"bytes"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"

	"github.com/tarbitrator/tarbitrator/internal/id"
)

// Rebuild is what a new cluster needs to take the place of the saved one.
type Rebuild struct {
	Series      id.Cluster `json:"series,string"`       // see meta.View.BackupSeries
	SessionSeed id.Cluster `json:"session_seed,string"` // see meta.View.SessionSeed
	Sealed      []byte     `json:"sealed,omitempty"`    // a rebuild.State; empty if the cluster has no recovery key

	// Fingerprint identifies the keys, names and service address of the host that served the backup. See invite.Server.Fingerprint.
	Fingerprint string `json:"fingerprint,omitempty"`

	// KeyID identifies the recovery key, without revealing it. It is empty if the host computes no MACs.
	KeyID []byte `json:"key_id,omitempty"`
	// MAC authenticates the hash that a request for a Plan has named. It is empty in a Manifest.
	MAC []byte `json:"mac,omitempty"`

	// ManifestSum is the SHA-256 of the manifest without Sealed. Decoding a manifest computes it.
	ManifestSum []byte `json:"-"`
}

// IsSealed reports whether m has a seal.
func (m Manifest) IsSealed() bool { return m.Rebuild != nil && len(m.Rebuild.Sealed) > 0 }

// Sum returns the Rebuild.ManifestSum that a reader will compute for m, whichever seal m then has. m must be sealed.
func (m Manifest) Sum() ([]byte, error) {
	payload, err := json.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("write backup manifest: %w", err)
	}
	return sumWithoutSeal(payload, m.Rebuild.Sealed), nil
}

// sumWithoutSeal hashes the stored bytes and not the decoded fields, which differ between releases.
func sumWithoutSeal(payload, sealed []byte) []byte {
	member := `,"sealed":"` + base64.StdEncoding.EncodeToString(sealed) + `"`
	sum := sha256.Sum256(bytes.Replace(payload, []byte(member), nil, 1))
	return sum[:]
}
