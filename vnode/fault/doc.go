// Package fault declares the errors of a vnode, and the codes under which they are stored.
//
// A statement that Apply refuses, such as an insert into a missing table, yields a [Code]. Every
// replica computes the same code and records it, so that a retry gets the same answer.
// Package outcome maps the errors to the responses that clients see.
package fault
