// Package probe implements the call that tnode doctor makes to another data host. The response
// shows whether that host can connect back to the caller, and which settings differ. [Reach] is the
// test of a port that doctor and the running hosts share.
//
// The package does not interpret the results. The call is unauthenticated, so it works without a
// cluster and before the first start.
package probe

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/tarbitrator/tarbitrator/internal/conf"
	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/network"
)

// Method is the name of the call. It takes a Request and returns an Answer, both as JSON.
const Method = "host.probe"

// dialTimeout is the timeout of Reach. It allows for one lost packet.
const dialTimeout = 2 * time.Second

// PaddedBytes exceeds a jumbo frame. A request of this size gets a response of this size, so that the
// call tests the MTU in both directions.
const PaddedBytes = 9000

// Pad appends spaces to a JSON text until it has PaddedBytes.
func Pad(text []byte) []byte {
	return append(text, bytes.Repeat([]byte{' '}, max(0, PaddedBytes-len(text)))...)
}

// A Request describes the calling host. None of its fields is authenticated.
type Request struct {
	EndPoint   string            `json:"end_point"`
	GossipPort uint16            `json:"gossip_port"`
	Settings   map[string]string `json:"settings"` // the settings that must be equal on all hosts
}

// An Answer is the response to a Request.
type Answer struct {
	Time       time.Time  `json:"time"`
	Cluster    id.Cluster `json:"cluster,string"` // zero if the host is not in a cluster yet
	Bootstraps bool       `json:"bootstraps"`     // the host is its own firstEp
	GossipPort uint16     `json:"gossip_port"`
	HTTPPort   uint16     `json:"http_port"`
	// The following fields are set only if the caller is the host's firstEp or secondEp.
	DifferingKeys []string `json:"differ,omitempty"` // configuration keys whose values differ
	DialBacks     []Dial   `json:"back,omitempty"`
}

// A Dial is the result of connecting back to one port of the caller.
type Dial struct {
	Address string `json:"address"`
	Error   string `json:"error,omitempty"`
	// Unresolved means that Error concerns the name, so the port was not tried.
	Unresolved bool `json:"unresolved,omitzero"`
}

// NewRequest returns the request for a host with configuration c.
func NewRequest(c conf.Config) Request {
	return Request{EndPoint: c.EndPoint(), GossipPort: c.GossipPort, Settings: settings(c)}
}

func settings(c conf.Config) map[string]string {
	all := map[string]string{}
	for _, v := range c.Shared() {
		all[v.Name] = v.Value
	}
	return all
}

// Host serves probes on a data host.
type Host struct {
	Config  conf.Config
	Cluster func() id.Cluster
	Now     func() time.Time
}

// Answer serves Method.
//
// Invariant: it connects only to addresses in its own configuration. The call is unauthenticated,
// and must not allow scanning a network through this host.
func (h Host) Answer(ctx context.Context, body []byte) ([]byte, error) {
	var q Request
	if err := json.Unmarshal(body, &q); err != nil {
		return nil, fmt.Errorf("read %s: %w", Method, err)
	}
	c := h.Config
	a := Answer{Cluster: h.Cluster(), Bootstraps: c.FirstEp == c.EndPoint(), GossipPort: c.GossipPort, HTTPPort: c.HTTPPort}
	if addresses := h.addressesOf(q); len(addresses) > 0 {
		a.DifferingKeys, a.DialBacks = differingKeys(settings(c), q.Settings), dial(ctx, addresses)
	}
	a.Time = h.Now() // last, so that it is only half a round trip old when it arrives
	response, err := json.Marshal(a)
	if err == nil && len(body) >= PaddedBytes {
		response = Pad(response)
	}
	return response, err
}

// addressesOf returns those addresses of the caller that this host's configuration contains.
func (h Host) addressesOf(q Request) []string {
	for _, endPoint := range []string{h.Config.FirstEp, h.Config.SecondEp} {
		name, _, err := net.SplitHostPort(endPoint)
		switch {
		case err != nil, !strings.EqualFold(endPoint, q.EndPoint):
		case q.GossipPort == h.Config.GossipPort:
			return []string{endPoint, net.JoinHostPort(name, strconv.Itoa(int(h.Config.GossipPort)))}
		default:
			return []string{endPoint}
		}
	}
	return nil
}

// differingKeys returns the sorted keys whose values differ. It ignores keys that only one version has.
func differingKeys(local, remote map[string]string) (keys []string) {
	for key, value := range local {
		if other, known := remote[key]; known && !conf.SameValue(key, other, value) {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

func dial(ctx context.Context, addresses []string) []Dial {
	list := make([]Dial, len(addresses))
	var all sync.WaitGroup
	for i, address := range addresses {
		all.Go(func() {
			list[i].Address = address
			if _, err := Reach(ctx, address); err != nil {
				list[i].Error, list[i].Unresolved = err.Error(), IsUnresolved(err)
			}
		})
	}
	all.Wait()
	return list
}

// Reach opens and closes a TCP connection to endPoint, and returns the resolved address.
func Reach(ctx context.Context, endPoint string) (address string, err error) {
	conn, err := (&network.Dialer{Timeout: dialTimeout}).DialContext(ctx, "tcp", endPoint)
	if err != nil {
		return "", err
	}
	return conn.RemoteAddr().String(), conn.Close()
}

// IsUnresolved reports whether Reach has failed because the name is unknown, or the DNS server does not respond.
func IsUnresolved(err error) bool { return errors.As(err, new(*net.DNSError)) }
