// Package expr implements the operators and functions of SQL over batches of columns.
//
// An Env compiles a syntax tree into one of three forms:
//
//	Expr        a scalar expression: one value for each row
//	Aggregate   a function of a group of rows, computed by an Accumulator
//	Series      a function of a row and the rows before it, such as DIFF
//
// The table in functions.go declares every function. It drives the type checks, the execution and
// the page docs/reference/functions.md. The package performs no I/O and reads no clock.
//
// Type errors are reported during compilation. Scalar evaluation returns no errors: an invalid
// operation, such as a division by zero, yields NULL. After cancellation it may yield wrong values,
// so the caller must check for cancellation before it uses them.
//
// Each subexpression is compiled once, and evaluated at most once for each batch, so the cost of an
// expression is linear in its length.
//
// Everything that outlives the work on one value comes from an alloc.Allocator, so compilation and
// evaluation panic if memory is refused. TestMemoryIsCharged in package query checks that for each
// function of the table.
//
// An Env, and all that is compiled with it, belongs to one goroutine.
package expr
