// Package rebuild saves and restores what a cluster has besides its rows: the configuration, the CA,
// accounts, settings and pipes. tnode init --from uses it to rebuild a lost site.
//
// A host seals its State with the cluster's recovery key, a hybrid ML-KEM-768 and X25519 key of age (https://age-encryption.org/v1),
// and each backup of all databases carries the result. Only the operator has the private half of the key.
//
// Invariant: the public half is a secret of the cluster too. A sealed State does not reveal it, so write
// access to a backup is not enough to forge one. A State holds the hash of its backup's manifest, so it fits no
// other backup. Only a State that was sealed before level 5 can lack that hash.
package rebuild

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"

	"filippo.io/age"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/unpack"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/host/invite"
)

const stateVersion = 1

// ErrWrongKey means that a well-formed recovery key does not open a seal.
var ErrWrongKey = errors.New("the recovery key does not fit this backup: it is another key, or the backup was altered")

var keyRE = regexp.MustCompile(`AGE-SECRET-KEY-\S+`)

// A State describes a cluster without its tables and rows. See docs/internals/format/backup.md.
type State struct {
	Version  byte
	Cluster  id.Cluster
	Name     string
	Taken    time.Time
	Host     invite.Offer      // the configuration and the key files, as a joining host inherits them
	Settings map[string]string // the cluster settings that Host lacks
	Streams  []string          // CREATE STREAM statements
	Alarms   []string          `json:",omitempty"` // CREATE ALARM statements
	Records  Records
	// ManifestSum is the backup.Rebuild.ManifestSum of the backup. It is empty in an older seal, which is not bound.
	ManifestSum []byte `json:",omitempty"`
}

// Records is the part of a State that only a host can restore, because SQL cannot express it.
type Records struct {
	Users    []meta.User
	Pipes    []meta.Pipe // with passwords in plain text
	ReadOnly []string    // databases

	PrimarySite string `json:",omitempty"`

	DroppedUsers []meta.DroppedUser `json:",omitempty"`
	// NewDatabases lists, by the name of a pipe, the databases that its sink has not accepted.
	NewDatabases map[string][]string `json:",omitempty"`
}

// NewKey returns a recovery key. The operator keeps private, and the setting conf.RecoveryKey holds public.
func NewKey() (private, public string, _ error) {
	key, err := age.GenerateHybridIdentity()
	if err != nil {
		return "", "", fmt.Errorf("create a recovery key: %w", err)
	}
	return key.String(), key.Recipient().String(), nil
}

// Seal encrypts s with the public half of a recovery key.
func (s State) Seal(public string) ([]byte, error) {
	recipient, err := age.ParseHybridRecipient(public)
	if err != nil { // its text would reveal the key
		return nil, errors.New("the stored recovery key is invalid: replace it with tnode backup schedule --new-key DIR")
	}
	var sealed bytes.Buffer
	w, err := age.Encrypt(&sealed, recipient)
	if err != nil {
		return nil, err
	}
	s.Version = stateVersion
	if err := errors.Join(json.NewEncoder(w).Encode(s), w.Close()); err != nil {
		return nil, err
	}
	return sealed.Bytes(), nil
}

// Open authenticates and decrypts the result of Seal. It ignores the case of private, and text around the key.
func Open(sealed []byte, private string) (*State, error) {
	key, err := age.ParseHybridIdentity(keyRE.FindString(strings.ToUpper(private)))
	if err != nil { // its text could reveal a part of the key
		return nil, errors.New("the recovery key is mistyped: expected the 77 characters that begin with AGE-SECRET-KEY-PQ-1")
	}
	var text []byte
	r, err := age.Decrypt(bytes.NewReader(sealed), key)
	if err == nil {
		text, err = io.ReadAll(r)
	}
	if err != nil {
		return nil, ErrWrongKey
	}
	var s State
	if err := json.Unmarshal(text, &s); err != nil {
		return nil, fmt.Errorf("read the saved settings: %w", err)
	}
	if err := unpack.CheckVersion("saved settings", s.Version, stateVersion); err != nil {
		return nil, err
	}
	return &s, nil
}
