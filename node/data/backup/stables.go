package backup

import (
	"context"
	"fmt"

	format "github.com/tarbitrator/tarbitrator/internal/backup"
	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/limits/memory"
)

// createStables serves a RestoreRequest with Stables. It creates the super tables that do not exist, with
// few changes of the metadata. It fails with fault.ErrTableExists if another kind of table has one of the
// names. After an error, any of the others may have been created.
func (b *Service) createStables(ctx context.Context, s access.Session, r RestoreRequest) error {
	if len(r.Frame) > format.MaxStablesBytes {
		return sql.Unsupported(fmt.Sprintf("a list of super tables with more than %d bytes", format.MaxStablesBytes))
	}
	const perTextByte = 128 // for the syntax trees, which are parsed and printed several times
	leave, err := b.admitRestore(ctx, s, func() (int64, error) { return memory.InitialShareBytes + perTextByte*int64(len(r.Frame)), nil })
	if err != nil {
		return err
	}
	defer leave()

	q, err := sql.ParseExtendStables(string(r.Frame))
	if err != nil {
		return err
	}
	for _, step := range q.Steps {
		if create, ok := step.(*sql.CreateTable); !ok || len(create.Tags) == 0 || create.Table.Database != r.Database {
			return sql.Unsupported("a statement other than CREATE STABLE in the restored database")
		}
	}
	s.Database = r.Database
	return b.config.Extend(ctx, s, q.Steps)
}
