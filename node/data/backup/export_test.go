package backup

import (
	"context"
	"io"

	format "github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/vnode/block"
	"github.com/tarbitrator/tarbitrator/vnode/scan"
)

const MethodChecksum = string(methodChecksum)

// ScanAllDays returns the days that a backup without a base finds.
func ScanAllDays(ctx context.Context, from *scan.Export) ([]format.Day, error) {
	w, err := format.NewWriter(io.Discard, format.Shard{})
	if err != nil {
		return nil, err
	}
	return (&exporter{w: w}).scanDays(ctx, from, block.Ranges{block.Range{}.OrAllTime()})
}
