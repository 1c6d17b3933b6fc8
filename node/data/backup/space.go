package backup

import (
	"fmt"

	"github.com/tarbitrator/tarbitrator/internal/errcode"
	"github.com/tarbitrator/tarbitrator/node/disk"
	"github.com/tarbitrator/tarbitrator/node/health/status"
	"github.com/tarbitrator/tarbitrator/outcome"
)

// checkSpace keeps a restore from filling a disk. It refuses rows once a host of the database has
// raised DISK_NEARLY_FULL. That is well before the host purges its trash or refuses ordinary writes.
// The error is not temporary, so the tool stops.
func checkSpace(o status.Overview, database string) error {
	d := o.ShortOfSpace(database)
	if d == 0 {
		return nil
	}
	return &outcome.CodedError{Code: errcode.Uncoded, Text: fmt.Sprintf(
		"the disk of %s is nearly full, and the rest is reserved for new rows and the trash: %s", status.DnodeName(d), disk.RemedyFreeDisk)}
}
