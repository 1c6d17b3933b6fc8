package node

import (
	"fmt"
	"os"
	"strings"
	"time"
	_ "time/tzdata" // statements name a time zone, and this machine may have no zone database

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/timezone"
)

// This file resolves the host's time zone at startup, from the setting timezone or else from the
// operating system.

// Zone returns the time zone that applies to timestamps without an explicit zone.
func Zone(c conf.Config) (*time.Location, error) {
	if c.Timezone == "" {
		return machineZone("/etc/localtime"), nil
	}
	zone, err := timezone.Load(c.Timezone)
	if err != nil {
		return nil, fmt.Errorf("unknown timezone %s (expected a name such as Europe/Berlin): %w", c.Timezone, err)
	}
	return zone, nil
}

// machineZone returns this machine's time zone under its own name, if the name can be determined.
// Otherwise the zone is named "Local".
func machineZone(link string) *time.Location {
	name, set := os.LookupEnv("TZ")
	if !set {
		target, _ := os.Readlink(link) // fails if the file is not a symbolic link
		_, name, set = strings.Cut(target, "zoneinfo/")
		if !set {
			return time.Local
		}
	}

	if name == "Etc/UTC" {
		return time.UTC
	}
	if name, err := conf.ZoneName(strings.TrimPrefix(name, ":")); err == nil {
		if zone, err := timezone.Load(name); err == nil {
			return zone
		}
	}

	// If TZ is a path, time.Local is named after it, and other hosts cannot load that name.
	if data, err := os.ReadFile(strings.TrimPrefix(name, ":")); err == nil {
		if zone, err := time.LoadLocationFromTZData("Local", data); err == nil {
			return zone
		}
	}
	return time.Local
}
