package main

import (
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"

	"github.com/urfave/cli/v2"

	"github.com/tarbitrator/tarbitrator/arbitrator"
	"github.com/tarbitrator/tarbitrator/consensus/peer"
	"github.com/tarbitrator/tarbitrator/internal/keyfile"
	"github.com/tarbitrator/tarbitrator/internal/mounts"
	"github.com/tarbitrator/tarbitrator/internal/owner"
)

// This file implements both ends of tarbitrator key. The key is stored outside the data directory, so that it
// outlives the votes. The server cannot read root's file after its start, so the command also sends it the key.

const (
	defaultKeyFile     = "/etc/tarbitrator/enrol.key"
	keyPath            = "/key"
	maxKeyRequestBytes = 8 << 10
)

// enrolKey is an enrolment key and its file.
type enrolKey struct {
	File string      // absolute
	Key  peer.Secret // zero if there is none
}

// readKey reads the key in file, or else in defaultKeyFile, which may be missing.
func readKey(file string) (k enrolKey, err error) {
	if k.File, err = filepath.Abs(cmp.Or(file, defaultKeyFile)); err != nil {
		return k, err
	}
	k.Key, err = keyfile.Read(k.File)
	if file == "" && errors.Is(err, fs.ErrNotExist) {
		return k, nil
	}
	return k, err
}

// serveKey returns the handler of keyPath. It accepts only the key of file, which the server reads at each start.
func serveKey(store *arbitrator.Store, file string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var k enrolKey
		if err := json.NewDecoder(io.LimitReader(r.Body, maxKeyRequestBytes)).Decode(&k); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		if k.File != file {
			http.Error(w, "its key file is "+file, http.StatusConflict)
			return
		}
		store.RequireKey(k.Key)
	}
}

func keyCommand(usage cli.OnUsageErrorFunc, flags ...cli.Flag) *cli.Command {
	return &cli.Command{
		Name: "key", Usage: "require an enrolment key, and print the command that gives it to a cluster", ArgsUsage: "[FILE]",
		Description: "It creates the key file unless it exists.",
		Flags:       flags, OnUsageError: usage,
		Action: func(c *cli.Context) error {
			if c.NArg() > 1 {
				return usageError("key takes one file, got %q", c.Args().Slice())
			}
			conf, err := target(c)
			if err != nil {
				return err
			}

			k, err := ensureKey(cmp.Or(c.Args().First(), c.String("enrol-key"), defaultKeyFile), conf.dataDir)
			if err != nil {
				return err
			}

			state := "The arbitrator now requires it from new clusters."
			body, _ := json.Marshal(k) // cannot fail for this type
			if _, err := callAdmin(c.Context, conf, http.MethodPost, keyPath, body); err != nil {
				state = fmt.Sprintf("No running arbitrator has taken it (%v).\nStart the arbitrator with --enrol-key %s", err, k.File)
			}

			_, err = fmt.Fprintf(c.App.Writer, `The key is in %s. %s

On one data host of each cluster, run as root:

  echo '%[3]s' | tnode settings arbitratorKey -

To create or rebuild a cluster, pass the key to tnode init --enrol-key - in the same way.
`, k.File, state, base64.StdEncoding.EncodeToString(k.Key[:]))
			return err
		},
	}
}

// ensureKey returns the key in file, which it creates if necessary. The arbitrator of dataDir can read
// the file at its next start, also in a new container.
func ensureKey(file, dataDir string) (enrolKey, error) {
	k, err := readKey(file)
	if errors.Is(err, fs.ErrNotExist) {
		k, err = createKey(file)
	}
	if err != nil {
		return k, err
	}
	return k, owner.GiveKey(dataDir, k.File)
}

func createKey(file string) (enrolKey, error) {
	if err := mounts.CheckVolume(filepath.Dir(file)); err != nil {
		return enrolKey{}, fmt.Errorf("generate key: %w", err)
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return enrolKey{}, fmt.Errorf("generate key: %w", err)
	}
	if err := keyfile.Create(file); err != nil {
		return enrolKey{}, err
	}
	return readKey(file)
}
