package node

import "github.com/tarbitrator/tarbitrator/internal/conf"

// settings returns the configuration that is in force now.
func (n *Node) settings() conf.Config { return n.config.Config }
