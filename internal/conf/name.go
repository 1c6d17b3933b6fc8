package conf

import (
	"errors"
	"fmt"
	"strings"

	"github.com/tarbitrator/tarbitrator/internal/id"
	"github.com/tarbitrator/tarbitrator/internal/printable"
)

// CheckClusterName returns an error unless name is empty or a valid name for a cluster.
func CheckClusterName(name string) error {
	switch {
	case len(name) > id.MaxClusterNameBytes:
		return fmt.Errorf("the cluster name has %d bytes: use at most %d", len(name), id.MaxClusterNameBytes)
	case printable.Replace(name, ' ') != name:
		return errors.New("the cluster name has a control character or invalid UTF-8: use only printable characters")
	case strings.TrimSpace(name) != name:
		return errors.New("the cluster name starts or ends with a space: remove it")
	}
	return nil
}
