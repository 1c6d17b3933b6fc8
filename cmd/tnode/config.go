package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/node"
)

// This file locates, reads and checks the configuration file for all commands of tnode. Package
// internal/conf parses it.

// configFile returns path, or the configuration file inside it if path is a directory.
func configFile(path string) string {
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		return filepath.Join(path, conf.FileName)
	}
	return path
}

// readConfig reads and validates the configuration file. It also returns the parser's warnings.
func readConfig(path string) (conf.Config, []string, error) {
	path = configFile(path)
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return conf.Config{}, nil, fmt.Errorf("read configuration: %w: run tnode init to create it, or specify another file with -c", err)
	}
	if err != nil {
		return conf.Config{}, nil, fmt.Errorf("read configuration: %w", err)
	}
	defer f.Close()
	return node.ParseConfig(path, f)
}
