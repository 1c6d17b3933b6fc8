package client

import (
	"context"
	"net/url"
)

// CodeNoMachine refuses a name that fits no machine of the cluster, or several.
const CodeNoMachine = 0x0118

// Verdict says whether a machine may be switched off now.
type Verdict struct {
	Dnode    uint32   `json:"dnode"` // zero: the arbitrator
	EndPoint string   `json:"end_point"`
	Safe     bool     `json:"safe"`
	Reasons  []string `json:"reasons"` // why not, each with the next step
	// StallMilliseconds is how long writes wait at most if it loses its power; zero unless Safe.
	StallMilliseconds int64 `json:"stall_ms"`
	Leads             int   `json:"leads"` // groups that have their master there, the metadata included
	Drained           bool  `json:"drained"`
}

// Safe asks one host about a machine: the number of a dnode, an end point, a host name or
// "arbitrator". That host asks all others, which takes some seconds if one is silent.
func (c *Client) Safe(ctx context.Context, host, machine string) (*Verdict, error) {
	var v Verdict
	if err := c.getJSON(ctx, host, "/api/v1/safe?host="+url.QueryEscape(machine), c.config.Timeout, "verdict", &v); err != nil {
		return nil, err
	}
	return &v, nil
}
