// Package setup configures and starts a data host: tnode init, tnode init --from, tnode invite and tnode join.
//
// Init and Join edit a draft of the configuration in memory, and save it only after it has been
// checked against this machine and the network.
package setup

import (
	"fmt"
	"io"
	"strings"

	"github.com/tarbitrator/tarbitrator/client"
	"github.com/tarbitrator/tarbitrator/internal/conf"
)

// Options holds the command line. Most fields are the flags of the same name.
type Options struct {
	ConfigFile string   // it need not exist
	Hosts      []string // the arguments of tnode init
	Set        []string // each is KEY=VALUE
	NoStart    bool

	Name           string
	Arbitrator     string
	ServiceAddress string
	EnrolKey       string // a file, or "-" for standard input

	TLS      bool
	TLSNames string
	CAKey    string

	From       string
	WithoutKey bool
	Replace    bool

	// IsSet reports whether a flag was given, even with an empty or false value.
	IsSet func(flag string) bool
}

// A Tool runs one command. Init completes its Options from standard input.
type Tool struct {
	Options
	Out io.Writer // results and next steps
	Log io.Writer // remarks

	// RecoveryKey reads or prompts for the key of the backup in From.
	RecoveryKey func() (string, error)
	// SocketClient returns a client for the Unix socket of a host, which need not run yet.
	SocketClient func(conf.Config) (*client.Client, error)
	// DialRunning returns a client for the host of ConfigFile, and its saved configuration. It fails unless the host runs.
	DialRunning func() (*client.Client, conf.Config, error)
}

// A UsageError is a mistake on the command line or in the configuration. Its message is complete without
// the errors that wrap it.
type UsageError struct{ Err error }

func (e *UsageError) Error() string { return e.Err.Error() }

func (e *UsageError) Unwrap() error { return e.Err }

// usage returns a UsageError that refers to the help of the command.
func usage(err error) error { return &UsageError{fmt.Errorf("%w (try --help)", err)} }

// settings returns the settings that the command line gives directly.
func (o Options) settings() (settings []conf.Setting) {
	for _, s := range []conf.Setting{
		{Key: "arbitrator", Value: o.Arbitrator},
		{Key: "serviceAddress", Value: o.ServiceAddress},
		{Key: "enrolKey", Value: o.EnrolKey},
		{Key: "clusterName", Value: o.Name},
	} {
		if s.Value != "" {
			settings = append(settings, s)
		}
	}

	for _, line := range o.Set {
		key, value, _ := strings.Cut(line, "=")
		settings = append(settings, conf.Setting{Key: key, Value: value})
	}
	return settings
}
