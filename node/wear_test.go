package node_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/tarbitrator/tarbitrator/test/support/bubble"
	"github.com/tarbitrator/tarbitrator/test/support/programs"
	"github.com/tarbitrator/tarbitrator/test/support/testhost"
)

// Replacing a file costs two commits of the file system's journal. A host with a steady load must not do that every few seconds.
func TestSteadyLoadReplacesNoFiles(t *testing.T) {
	bubble.Run(t, func(t *testing.T) {
		c := testhost.StartPair(t)
		c.Exec("CREATE DATABASE d REPLICA 2 VGROUPS 1")
		dir := filepath.Join(c.Hosts[0].Dir, "data")

		// Each round lasts until the host has saved the other host's WAL sequence number, which it does every 5 s.
		replaced := map[string]int{}
		files := statFiles(t, dir)
		const rounds, maxReplaced = 6, 2 // the first write adds a database and a sender
		for round := range rounds {
			saved := files["sightings"]
			c.Write("d", fmt.Sprintf("plant,sensor=s value=%d", round))
			programs.Await(t, "a save of sightings", func() bool {
				info, err := os.Stat(filepath.Join(dir, "sightings"))
				return err == nil && (saved == nil || !info.ModTime().Equal(saved.ModTime()))
			})

			previous := files
			files = statFiles(t, dir)
			for name, info := range previous {
				if !os.SameFile(info, files[name]) {
					replaced[name]++
				}
			}
		}

		for name, n := range replaced {
			if n > maxReplaced {
				t.Errorf("%s was replaced in %d of %d rounds", name, n, rounds)
			}
		}
	})
}

// statFiles returns the files in dir and in its subdirectories by name. They stay open, so that their inodes are not reused.
func statFiles(t *testing.T, dir string) map[string]os.FileInfo {
	files := map[string]os.FileInfo{}
	err := filepath.Walk(dir, func(path string, info os.FileInfo, err error) error {
		if err != nil || !info.Mode().IsRegular() || strings.HasSuffix(path, ".new") {
			return nil //nolint:nilerr // the host may remove a file at any time
		}
		if f, err := os.Open(path); err == nil {
			t.Cleanup(func() { f.Close() })
			files[strings.TrimPrefix(path, dir)] = info
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}
