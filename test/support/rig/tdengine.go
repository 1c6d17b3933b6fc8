package rig

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// This file runs TDengine 2.7 on the machines of a rig, as a peer for benchmarks. TDengine has the
// same ports, configuration syntax and REST path as this project.

// A Product is a pair that a benchmark measures.
type Product struct {
	Name string
	Options
}

// TDengine returns TDengine with its default settings and with its safest ones. bin holds its
// tarbitrator, and a taosd with the built-in HTTP server. If bin is empty, the result is empty.
func TDengine(bin string) []Product {
	if bin == "" {
		return nil
	}
	// Its monitor would add writes of its own to each measurement.
	defaults := []string{"numOfMnodes 2", "telemetryReporting 0", "monitor 0", "enableCoreFile 0"}
	safest := slices.Concat(defaults, []string{"quorum 2", "walLevel 2", "fsync 0"})
	return []Product{
		{"TDengine, safest", Options{Bin: bin, TDengine: true, Config: safest}},
		{"TDengine, defaults", Options{Bin: bin, TDengine: true, Config: defaults}},
	}
}

// RunsTDengine reports whether the rig was created with Options.TDengine.
func (r *Rig) RunsTDengine() bool { return r.tdengine }

func (r *Rig) tdengineCommand(name string) []string {
	if name == Arbitrator {
		return []string{filepath.Join(r.bin, "tarbitrator"), "-g", r.data(name)}
	}
	return []string{filepath.Join(r.bin, "taosd"), "-c", filepath.Dir(r.ConfigFile(name))}
}

// upTDengine is Up for TDengine.
func (r *Rig) upTDengine(ctx context.Context) error {
	for _, name := range []string{A, B} {
		config := r.ConfigFile(name)
		if err := os.Symlink(filepath.Base(config), filepath.Join(filepath.Dir(config), "taos.cfg")); err != nil {
			return fmt.Errorf("configure TDengine: %w", err)
		}
	}
	if err := errors.Join(r.Start(Arbitrator), r.Start(A)); err != nil {
		return err
	}
	if err := r.SQL(ctx, A, fmt.Sprintf("CREATE DNODE '%s'", r.PeerEndPoint(B))); err != nil {
		return err
	}
	if err := r.Start(B); err != nil {
		return err
	}
	for {
		body, err := r.Post(ctx, http.DefaultClient, A, "SHOW MNODES")
		if strings.Contains(body, `"follower"`) {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait until the metadata is on both hosts: %w: %s", errors.Join(ctx.Err(), err), body)
		case <-time.After(50 * time.Millisecond):
		}
	}
}
