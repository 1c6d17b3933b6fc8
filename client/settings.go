package client

import (
	"context"
	"encoding/json"
	"io"
)

// The methods in this file work only for root on a host's Unix socket (see Config.Dial).

const settingsPath = "/api/v1/settings/"

// SettingChange is the body of a request that changes a cluster setting.
//
// Unstable: it may change in any release.
type SettingChange struct {
	Value    string  `json:"value"`
	Previous *string `json:"previous,omitempty"` // if not nil, the value that the setting must have
}

// Setting returns the stored value of a cluster setting, even a secret one, or "" if there is none.
// Without a master, it returns the last value that the host knows.
//
// Unstable: it may change in any release.
func (c *Client) Setting(ctx context.Context, name string) (string, error) {
	body, err := c.Get(ctx, settingsPath+name)
	if err != nil {
		return "", err
	}
	defer body.Close()
	value, err := io.ReadAll(body)
	return string(value), err
}

// SetSetting changes a cluster setting, and returns once all responsive hosts have the value.
//
// Unstable: it may change in any release.
func (c *Client) SetSetting(ctx context.Context, name, value string) error {
	return c.changeSetting(ctx, name, SettingChange{Value: value})
}

// UpdateSetting is like SetSetting for a value that depends on the old one. It fails without
// effect if the setting changes while update runs.
//
// Unstable: it may change in any release.
func (c *Client) UpdateSetting(ctx context.Context, name string, update func(old string) (string, error)) error {
	old, err := c.Setting(ctx, name)
	if err != nil {
		return err
	}
	value, err := update(old)
	if err != nil {
		return err
	}
	return c.changeSetting(ctx, name, SettingChange{Value: value, Previous: &old})
}

func (c *Client) changeSetting(ctx context.Context, name string, change SettingChange) error {
	request, err := json.Marshal(change)
	if err != nil {
		return err
	}
	body, err := c.PostOnce(ctx, settingsPath+name, request)
	if err != nil {
		return err
	}
	return body.Close()
}
