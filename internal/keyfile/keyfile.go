// Package keyfile reads and creates files that hold one pre-shared key. Clusters use such a key to
// enrol at an arbitrator (enrolKey).
// It also reads the cluster's CA (tlsCAKey).
package keyfile

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/tarbitrator/tarbitrator/internal/certs"
	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/textfile"
)

// Bytes is the length of a key.
const Bytes = 32

// maxFileBytes limits the bytes read from a key file. The largest, that of a CA, has about 1 KiB.
const maxFileBytes = 32 << 10

// Read returns the key in a file, which holds 32 bytes in base64 or hexadecimal. It rejects a file
// that is accessible to users other than its owner. If permission is denied, as for a file that
// only root may read, it falls back to the copy that systemd provides as a service credential.
func Read(path string) (key [Bytes]byte, err error) {
	b, err := readPrivate(path)
	if err != nil {
		return key, err
	}
	if key, err = conf.ParseKey(string(b)); err != nil {
		return key, fmt.Errorf("key file %s: %w", path, err)
	}
	return key, nil
}

// ReadCA is like Read for the file of a CA.
func ReadCA(path string) (*certs.CA, error) {
	b, err := readPrivate(path)
	if err != nil {
		return nil, err
	}
	ca, err := certs.ParseCA(b)
	if err != nil {
		return nil, fmt.Errorf("key file %s: %w", path, err)
	}
	return ca, nil
}

func readPrivate(path string) ([]byte, error) {
	f, err := os.Open(path)
	if credPath := credentialPath(path); errors.Is(err, fs.ErrPermission) && credPath != "" {
		if text, err := textfile.ReadFile(credPath); err == nil {
			return []byte(text), nil
		}
	}
	if errors.Is(err, fs.ErrPermission) {
		return nil, fmt.Errorf("read key file: %w: as root, give the file and its directory to user %d with chown", err, os.Geteuid())
	}
	if err != nil {
		return nil, fmt.Errorf("read key file: %w", err)
	}
	defer f.Close()

	info, err := f.Stat()
	if err != nil {
		return nil, fmt.Errorf("read key file: %w", err)
	}
	if open := info.Mode().Perm() & 0o077; open != 0 {
		return nil, fmt.Errorf("key file %s is accessible to other users (mode %04o): run chmod 600 %s; "+
			"if another user may have read it, create a new key", path, info.Mode().Perm(), path)
	}

	text, err := textfile.ReadAll(io.LimitReader(f, maxFileBytes))
	if err != nil {
		return nil, fmt.Errorf("read key file: %w", err)
	}
	return []byte(text), nil
}

// Secrets holds the keys that a data host's configuration refers to. An unset key is zero.
type Secrets struct {
	Enrol [Bytes]byte
	CA    *certs.CA
}

// String hides the keys.
func (Secrets) String() string { return "(secrets)" }

// ReadSecrets reads the key files named in c. They may be readable only by root, so it must be
// called before the process drops root privileges.
func ReadSecrets(c conf.Config) (s Secrets, err error) {
	if c.EnrolKey != "" {
		if s.Enrol, err = Read(c.EnrolKey); err != nil {
			return s, fmt.Errorf("enrolKey: %w", err)
		}
	}
	if c.TLSCAKey != "" {
		if s.CA, err = ReadCA(c.TLSCAKey); err != nil {
			return s, fmt.Errorf("tlsCAKey: %w", err)
		}
	}
	return s, nil
}

// credentialPath returns the path of the systemd credential for a configuration file, as created by
// "LoadCredential=etc:/etc/tnode" in the unit. It returns "" if the process has no credentials.
func credentialPath(path string) string {
	dir := os.Getenv("CREDENTIALS_DIRECTORY")
	if dir == "" {
		return ""
	}
	return filepath.Join(dir, "etc_"+filepath.Base(path))
}

// Create creates a file with a new random key. It fails if the file exists.
func Create(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	switch {
	case errors.Is(err, fs.ErrExist):
		return fmt.Errorf("%s already exists and was not changed: copy it to the other machines, or choose another file name", path)
	case err != nil:
		return fmt.Errorf("create key file: %w", err)
	}
	var key [Bytes]byte
	rand.Read(key[:]) // never fails (crypto/rand, Go 1.24)
	_, err = fmt.Fprintln(f, base64.StdEncoding.EncodeToString(key[:]))
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return errors.Join(fmt.Errorf("create key file: %w", err), os.Remove(path))
	}
	return nil
}
