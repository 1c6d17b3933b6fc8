// Package col defines the types of columns, their values, and the conversions between them. The parser,
// the storage engine and queries share it.
//
// A conversion for a write keeps the value or fails. It may only round a fraction for an integer, and
// round to the nearest float. The package has no state, and its errors have type *errcode.Error.
package col
