package query

import (
	"context"

	"github.com/tarbitrator/tarbitrator/internal/sql"
	"github.com/tarbitrator/tarbitrator/node/access"
	"github.com/tarbitrator/tarbitrator/node/ingest"
	"github.com/tarbitrator/tarbitrator/node/memory"
	"github.com/tarbitrator/tarbitrator/node/route"
)

// A statement reserves memory before it allocates it, in two steps:
//
//  1. Before it is parsed, it enters Engine.statements, a gate with a queue for each account and
//     a capacity of half of statementMemory. The cost follows from the length of the text. The
//     statement leaves the gate when Run returns.
//  2. Memory that depends on the data comes from Engine.memory, a budget of statementMemory bytes
//     for all statements of the host. A statement reserves width times rows before it reads a
//     batch, and the actual size of the rows that it accumulates.
//
// A statement's memory in the second step is its share (memory.Share). A memory.Work holds the
// share until the result is closed. A statement never waits at the first step while it has a share.
//
// Queries take their share in runQuery, and SHOW TABLES in withWork, before they read.
// runReserved is the outer fallback: Run calls it around the parsed statement, and it reserves only
// for a large result that has no share yet.

// Bytes of memory for each byte of a statement's text.
const (
	// parseFactor: the item "1," of a list becomes a Literal and an element of a growing slice.
	parseFactor = 64
	// planFactor: the same item becomes an entry in the two maps of the set of an IN.
	planFactor = 16
)

// parseCost returns the memory for parsing a statement, other than INSERT, of the given length.
func parseCost(textBytes int) int64 { return parseFactor * int64(textBytes) }

// firstShare returns the initial reservation for a query of the given length. It covers the
// syntax tree, which outlives Run until the response has been written.
func (e *Engine) firstShare(textBytes int) int64 {
	return max(memory.InitialShareBytes, min(parseCost(textBytes), e.config.Memory/4))
}

// shortStatementBytes is the length up to which a statement other than INSERT is parsed at once. It takes
// less memory than its connection, and SHOW ALARMS must not wait behind writes that are stuck.
const shortStatementBytes = 1 << 10

// admit waits for the memory that it takes to parse a statement.
func (e *Engine) admit(ctx context.Context, s access.Session, statement []byte) (leave func(), err error) {
	cost := parseCost(len(statement))
	if sql.IsInsert(statement) {
		cost = ingest.InsertCost(len(statement))
	} else if len(statement) <= shortStatementBytes || ctx.Value(taskKey{}) != nil { // a Task has reserved the memory
		return func() {}, nil
	}
	return access.Enter(ctx, e.statements, s, cost, "statements (statementMemory)")
}

// smallResultBytes is the size up to which a result reserves no memory. Such a result is smaller
// than the memory that its connection may use, and SHOW ALARMS must not wait for memory.
const smallResultBytes = 128 << 10

// runReserved runs a statement. If its result has rows and is not small, the result holds
// reserved memory until Close.
//
// Statements such as DESCRIBE learn the size of their result only by building it. A large result
// is dropped, so that nothing unreserved is held during the wait for memory, and is then built
// again. That is safe because a statement with rows changes nothing.
func (e *Engine) runReserved(ctx context.Context, s access.Session, parsed sql.Statement, text string) (*Result, error) {
	result, err := e.runRouted(ctx, s, parsed, text)
	if err != nil || result.IsRowCount() || result.work != nil {
		return result, err
	}
	// The rows count twice, to cover the encoded response. The columns and their names grow
	// with the statement's length.
	bytes := 2*int64((&route.Part{Columns: result.Columns}).Bytes()) + parseCost(len(text))
	if bytes <= smallResultBytes {
		return result, nil
	}
	w, err := e.memory.BeginWork(ctx, s.Account(), min(bytes, e.config.Memory/4))
	if err != nil {
		return nil, err
	}
	if result, err = e.runRouted(ctx, s, parsed, text); err != nil {
		w.Close()
		return nil, err
	}
	result.work = w
	w.Share.MarkResultRead()
	return result, nil
}

// withWork runs a statement whose text is textBytes long. Its result holds memory until it is closed.
// The context of run also ends if the statement is aborted to free memory for others.
func (e *Engine) withWork(ctx context.Context, s access.Session, textBytes int, run func(context.Context, *memory.Work) (*Result, error)) (*Result, error) {
	w, err := e.memory.BeginWork(ctx, s.Account(), e.firstShare(textBytes))
	if err != nil {
		return nil, err
	}
	ctx, done := w.ChildContext(ctx)
	defer done()
	result, err := run(ctx, w)
	if err != nil {
		err = w.AbortCause(err)
		w.Close()
		return nil, err
	}
	result.work = w
	w.Share.MarkResultRead()
	return result, nil
}
