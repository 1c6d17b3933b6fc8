// Package expr compiles and evaluates scalar SQL expressions.
//
// A Compiler turns a syntax tree into a closure, called an Operand, that is evaluated at a Cursor.
// The caller supplies a Scope, which resolves column names and aggregates. The package performs no
// I/O and reads no clock: NOW() is a field of the Compiler.
//
// Type errors are reported during compilation. Evaluation returns no errors: an invalid operation,
// such as a division by zero, yields NULL. After cancellation it may yield wrong values, so the
// caller must check for cancellation before it uses them.
//
// Each subexpression is compiled once, and evaluated at most once for each row, so the cost of an
// expression is linear in its length.
//
// A Compiler belongs to one goroutine. An Operand may be evaluated concurrently, with one Cursor
// for each goroutine, if the operands of its Scope allow that.
package expr
