package backup

import (
	"encoding/json"
	"fmt"
)

// This file defines the JSON form of accounts and their grants. It is used in the manifest of a
// backup and in the request that restores a user.

// User is an account with its grants. Root is never backed up, and neither is the option SUPER.
type User struct {
	Name     string  `json:"name"`
	Hash     string  `json:"password_hash"`              // argon2id in PHC form; empty if Rebuild.Sealed has it
	Default  bool    `json:"default_password,omitempty"` // the password is the well-known initial one
	Enabled  bool    `json:"enabled"`
	Sysinfo  bool    `json:"sysinfo"`
	CreateDB bool    `json:"createdb"`
	Grants   []Grant `json:"grants,omitempty"`

	ImportUsers bool   `json:"importusers,omitempty"`
	FastHash    string `json:"fast_hash,omitempty"` // only of a generated password; empty if Hash is
}

// Grant is a right on one table, one database or all databases.
type Grant struct {
	Database string `json:"database,omitempty"` // empty means all databases
	Table    string `json:"table,omitempty"`    // empty means all tables
	Of       string `json:"stable,omitempty"`   // the super table of Table, if any
	Read     bool   `json:"read,omitempty"`
	Write    bool   `json:"write,omitempty"`

	Replicate bool `json:"replicate,omitempty"`
	Insert    bool `json:"insert,omitempty"`
	Upload    bool `json:"upload,omitempty"`
	Ack       bool `json:"ack,omitempty"`
}

// DecodeUser parses the JSON form of a user.
func DecodeUser(b []byte) (u User, err error) {
	if err := json.Unmarshal(b, &u); err != nil {
		return u, fmt.Errorf("decode user: %w", err)
	}
	return u, nil
}
