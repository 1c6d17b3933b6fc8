package node

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/textfile"
	"github.com/tarbitrator/tarbitrator/node/host/record"
	"github.com/tarbitrator/tarbitrator/node/settings"
)

// This file reads the configuration, and passes the cluster settings to the components.
// Node.config has their values at the start.

// ParseConfig parses and validates the configuration file at path, whose content is r. It also
// returns the parser's warnings.
func ParseConfig(path string, r io.Reader) (conf.Config, []string, error) {
	var file bytes.Buffer
	config, warnings, err := conf.Parse(path, io.TeeReader(r, &file))
	config.FileText, _ = textfile.ReadAll(&file) // a buffer cannot fail
	if _, err := os.Stat(filepath.Join(filepath.Dir(path), conf.RebuildMarker)); err == nil {
		config.AwaitsRebuild = true
	}
	if err != nil {
		return config, warnings, err
	}
	name, err := os.Hostname()
	if err != nil {
		return config, warnings, fmt.Errorf("read host name (or set fqdn): %w", err)
	}
	config = config.Resolve(name)
	if err := config.Check(); err != nil {
		return config, warnings, err
	}
	if config.Zone, err = Zone(config); err != nil {
		return config, warnings, fmt.Errorf("%s: %w", path, err)
	}
	return config, warnings, nil
}

// StartConfig returns the configuration with which a host would start now: its file, combined with the
// cluster settings in its data directory. The result is valid even with an error, which lists ignored settings.
func StartConfig(file conf.Config, host id.UUID) (conf.Config, *settings.Resolver, error) {
	v, _ := record.LoadView(file.DataDir) // empty after an error, which package host logs
	r, err := settings.NewResolver(file, host, v, Zone)
	return r.Config(v), r, err
}

// loadSettings applies the cluster settings to n.config.
func (n *Node) loadSettings() {
	var err error
	if n.config.Config, n.resolver, err = StartConfig(n.config.Config, n.record.Identity().UUID); err != nil {
		n.log.Warn("cluster setting ignored; it conflicts with the configuration file", "err", err)
	}
}

// settings returns the configuration that is in force now. n.host must exist.
func (n *Node) settings() conf.Config { return n.resolver.Config(n.host.View()) }
