package client

import (
	"context"
	"fmt"
	"net/http"
)

// Vnode is one replica as its own host sees it.
type Vnode struct {
	Group    uint32 `json:"vgroup"`
	Database string `json:"database"`
	Role     string `json:"role"`
	Mode     string `json:"mode,omitempty"`
	Feed     string `json:"feed,omitempty"`
	Term     uint64 `json:"term"`
	Commit   uint64 `json:"commit"`
	Applied  uint64 `json:"applied"`
	Tables   int    `json:"tables"`
	Rows     uint64 `json:"rows"`
	Digest   string `json:"digest,omitempty"` // over all rows, the same on all replicas at the same applied index
	Fault    string `json:"fault,omitempty"`
}

// Vnodes asks one host for its own replicas; the question is never forwarded.
func (c *Client) Vnodes(ctx context.Context, host string) ([]Vnode, error) {
	var answer struct {
		Vnodes []Vnode `json:"vnodes"`
	}
	if err := c.getJSON(ctx, host, "/api/v1/vnodes", c.config.Timeout, "replicas", &answer); err != nil {
		return nil, err
	}
	return answer.Vnodes, nil
}

// Ping reports whether a host serves HTTP.
func (c *Client) Ping(ctx context.Context, host string) error {
	_, status, err := c.get(ctx, host, "/-/ping", c.config.TryTimeout)
	if err == nil && status != http.StatusOK {
		err = fmt.Errorf("ping %s: HTTP status %d", host, status)
	}
	return err
}
