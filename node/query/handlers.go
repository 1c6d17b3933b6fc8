package query

import (
	"context"
	"reflect"
	"sync/atomic"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/mnode/meta"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/route"
	"github.com/tarbitrator/tarbitrator/vnode"
)

// Features such as undo and rollups run their own statements. They register handlers before the Engine
// is first used. Run admits, authorizes and audits such a statement like any other, according to its sql.Properties.

// A Call is one execution of an authorized statement.
type Call struct {
	Session access.Session
	// View is not newer than the one that authorized the statement. A statement with the time limit
	// sql.PerStep passes it to rpc.WithWriter before it writes. For the others, Run has done that.
	View *meta.View
	// Release frees the memory for parsing, and the statement's place among the concurrent changes. A handler
	// must call it before it runs statements of its own, which could wait for these. It is idempotent.
	Release func()

	parsed    sql.Statement
	text      string
	matches   patternMatches
	viewBytes int            // of the queries of the views in parsed
	without   *droppedColumn // if not nil, the query is planned as if this column were gone
}

type (
	handler     func(context.Context, Call) (*Result, error)
	partHandler func(context.Context, *vnode.Vnode, *route.Request) (*route.Part, error)
)

// statementKind selects a handler. Each kind of SHOW has its own.
type statementKind struct {
	syntax reflect.Type
	show   sql.ShowKind
}

func kindOf(s sql.Statement) statementKind {
	kind := statementKind{syntax: reflect.TypeOf(s)}
	if q, ok := s.(*sql.Show); ok {
		kind.show = q.Kind
	}
	return kind
}

// Handle registers h for the statements of the same kind as example. It runs on their coordinator.
func Handle[S sql.Statement](e *Engine, example S, h func(context.Context, Call, S) (*Result, error)) {
	e.handlers[kindOf(example)] = func(ctx context.Context, c Call) (*Result, error) { return h(ctx, c, c.parsed.(S)) }
}

// HandlePart is like Handle for the part of a statement that FetchPart sends to the leader of a vgroup.
func HandlePart[S sql.Statement](e *Engine, example S, h func(context.Context, *vnode.Vnode, *route.Request, S) (*route.Part, error)) {
	e.partHandlers[kindOf(example)] = func(ctx context.Context, v *vnode.Vnode, r *route.Request) (*route.Part, error) {
		return h(ctx, v, r, r.Parsed.(S))
	}
}

// List returns the rows that build collects from all hosts or vgroups, up to 2 MiB from each. Only a few
// lists are built at a time. description is as for access.Enter.
func (e *Engine) List(
	ctx context.Context, s access.Session, description string, build func() (*route.Part, error),
) (result *Result, err error) {
	err = access.WithGate(ctx, e.listing, s, description, func() error {
		p, err := build()
		if err == nil {
			result = ResultOf(p)
		}
		return err
	})
	return result, err
}

// EachPage runs a statement on behalf of a feature, and calls visit for each page that has rows.
// The statement reads no view.
func (e *Engine) EachPage(ctx context.Context, s access.Session, statement string, visit func(*Result) error) error {
	s.NoViews = true
	result, err := e.Run(ctx, s, []byte(statement))
	if err != nil {
		return err
	}
	defer result.Close()

	for more := true; more; {
		result.MarkProgress() // frees the CPU slot, because visit may wait for a leader
		if result.Rows > 0 {
			if err := visit(result); err != nil {
				return err
			}
		}
		if more, err = result.Next(ctx); err != nil {
			return err
		}
	}
	return nil
}

// RunCopy runs a long statement that copies rows, and returns the number that work has counted. SHOW QUERIES
// has that number in rows_read, and KILL QUERY cancels work. queryTimeout does not apply.
// work is called again if a split replaces the vgroups.
func (e *Engine) RunCopy(
	ctx context.Context, s access.Session, q sql.Statement, work func(context.Context, *atomic.Int64) error,
) (rows int64, _ error) {
	running := e.queries.begin(ctx, s, q.String(), nil, nil)
	defer running.end()
	defer context.AfterFunc(ctx, func() { running.cancel(context.Cause(ctx)) })()
	err := e.router.RetryOnReroute(running.ctx, func() error { return work(running.ctx, &running.rowsRead) })
	return running.rowsRead.Load(), causeOr(running.ctx, err)
}
