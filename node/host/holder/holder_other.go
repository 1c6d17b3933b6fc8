//go:build !linux

package holder

import (
	"errors"
	"net/netip"
	"time"
)

var errNotLinux = errors.New("leases require Linux")

// NewAddress fails on this system.
func NewAddress(netip.Prefix) (Resource, error) { return nil, errNotLinux }

// CheckAddress fails on this system.
func CheckAddress(netip.Prefix) error { return errNotLinux }

// NewCommand fails on this system.
func NewCommand(string, []string) (Resource, error) { return nil, errNotLinux }

func now() time.Duration { panic(errNotLinux) }
